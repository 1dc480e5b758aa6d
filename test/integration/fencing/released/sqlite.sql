.bail on
BEGIN;

ALTER TABLE "invoices" ADD COLUMN "lock_version" INTEGER NOT NULL DEFAULT 0;

CREATE TRIGGER "holdfast_fence_73f028ed3406_insert" BEFORE INSERT ON "invoices" WHEN typeof(NEW."lock_version") <> 'integer' OR NEW."lock_version" < 0 OR NEW."lock_version" > 9007199254740991
BEGIN
  SELECT RAISE(ABORT, 'holdfast: a write to invoices needs a fence in lock_version, and this is none');
END;

CREATE TRIGGER "holdfast_fence_73f028ed3406_update" BEFORE UPDATE ON "invoices" WHEN typeof(NEW."lock_version") <> 'integer' OR NEW."lock_version" < 0 OR NEW."lock_version" > 9007199254740991
BEGIN
  SELECT RAISE(ABORT, 'holdfast: a write to invoices needs a fence in lock_version, and this is none');
END;

CREATE TRIGGER "holdfast_fence_73f028ed3406_stale" BEFORE UPDATE OF "lock_version" ON "invoices" WHEN NEW."lock_version" < OLD."lock_version"
BEGIN
  SELECT RAISE(ABORT, 'holdfast: stale fence for invoices: a later one came after; nothing was written');
END;

COMMIT;
