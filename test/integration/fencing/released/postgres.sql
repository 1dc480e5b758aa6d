BEGIN;

DO $holdfast$
BEGIN
  IF EXISTS (SELECT FROM pg_inherits JOIN pg_class ON oid = inhparent WHERE inhparent = '"invoices"'::regclass AND relkind = 'r') THEN
    RAISE EXCEPTION USING MESSAGE = 'holdfast: other tables inherit from invoices, and their rows would not be protected; nothing was changed';
  END IF;
END
$holdfast$;

DO $holdfast$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '"invoices"'::regclass AND attname = 'lock_version' AND col_description(attrelid, attnum) = 'the fence of the last write, kept by holdfast') THEN
    ALTER TABLE "invoices" ADD COLUMN "lock_version" BIGINT NOT NULL DEFAULT 0;
    COMMENT ON COLUMN "invoices"."lock_version" IS 'the fence of the last write, kept by holdfast';
  END IF;
END
$holdfast$;

CREATE OR REPLACE FUNCTION "holdfast_fence_73f028ed3406"() RETURNS trigger LANGUAGE plpgsql AS $holdfast$
BEGIN
  IF NEW."lock_version" IS NULL OR NEW."lock_version" < 0 THEN
    RAISE EXCEPTION USING MESSAGE = 'holdfast: a write to invoices needs a fence of 0 or more in lock_version';
  ELSIF NEW."lock_version" > 9007199254740991 THEN
    RAISE EXCEPTION USING MESSAGE = 'holdfast: absurd fence for invoices: ' || NEW."lock_version";
  ELSIF TG_OP = 'UPDATE' THEN
    IF NEW."lock_version" < OLD."lock_version" THEN
      RAISE EXCEPTION USING MESSAGE = 'holdfast: stale fence for invoices: ' || NEW."lock_version" || ', and ' || OLD."lock_version" || ' came after; nothing was written';
    END IF;
  END IF;
  RETURN NEW;
END
$holdfast$;

DROP TRIGGER IF EXISTS "holdfast_fence_73f028ed3406" ON "invoices";

CREATE TRIGGER "holdfast_fence_73f028ed3406" BEFORE INSERT OR UPDATE ON "invoices" FOR EACH ROW EXECUTE FUNCTION "holdfast_fence_73f028ed3406"();

COMMIT;
