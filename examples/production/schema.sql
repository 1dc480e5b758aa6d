CREATE TABLE IF NOT EXISTS orders (
  id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  total_cents integer,
  confirmed_at timestamptz,
  -- The highest fencing token that this row has seen.
  lock_version bigint NOT NULL DEFAULT 0
);

CREATE TABLE IF NOT EXISTS reports (
  planned_at timestamptz NOT NULL,
  orders integer NOT NULL
);
