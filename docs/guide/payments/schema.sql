CREATE TABLE accounts (name text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE payments (
    id text PRIMARY KEY,
    changes jsonb NOT NULL,
    receipt_sent boolean NOT NULL DEFAULT false,
    receipt_attempts int NOT NULL DEFAULT 0,
    receipt_due timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON payments (receipt_due) WHERE NOT receipt_sent;
INSERT INTO accounts VALUES ('ann', 100), ('bob', 100);

CREATE TABLE fence (key text PRIMARY KEY, token bigint NOT NULL);
CREATE PROCEDURE check_fence(k text, t bigint) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO fence VALUES (k, t)
    ON CONFLICT (key) DO UPDATE SET token = t WHERE fence.token <= t;
    IF NOT FOUND THEN RAISE 'stale fencing token %', t; END IF;
END $$;
