//! How a store refuses the writes of a client that no longer holds the lock.
//!
//! A lock service can promise that two clients never hold a key at once. It cannot stop a holder
//! that was paused (by a debugger, a full disk, the move of a virtual machine) from writing after
//! its lease what it had decided to write before. Only the receiver of the write can: it remembers
//! the greatest token that it has seen and refuses a smaller one. This works because the token of
//! each grant is greater than all before it, also after crashes. Martin Kleppmann describes it in
//! <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>.
//!
//! The check and the write must be one step. So must the check and a *read* on which a later write
//! depends. Otherwise the late write can come in between. A token may be used for many writes, so
//! an equal one is accepted. Also check [`Ticket::remaining`](crate::Ticket::remaining) before
//! longer work: it tells whether the work would be refused.
//!
//! The example `fencing` shows a holder that is late.
//!
//! # PostgreSQL
//!
//! There is one row for each key. It is written at the beginning of the transaction that does the
//! work:
//!
//! ```sql
//! CREATE TABLE fence (key text PRIMARY KEY, token bigint NOT NULL);
//!
//! BEGIN;
//! INSERT INTO fence (key, token) VALUES ('order-1', 42)
//! ON CONFLICT (key) DO UPDATE SET token = excluded.token
//! WHERE fence.token <= excluded.token;
//! -- "INSERT 0 0": a later holder has written. ROLLBACK, and stop.
//! -- "INSERT 0 1": read and write what the lock protects, then
//! COMMIT;
//! ```
//!
//! The statement locks the row until the transaction ends, also when it only compares. So the
//! transaction of an earlier holder either ends before, or sees the new token. If the lock protects
//! only one row, that row can store the token:
//! `UPDATE account SET balance = 7, fence = 42 WHERE id = 1 AND fence <= 42`. If no row is updated,
//! a later holder has written.
//!
//! # MySQL
//!
//! With InnoDB the number of rows does not tell whether the token was accepted, so it is read:
//!
//! ```sql
//! CREATE TABLE fence (name varbinary(128) PRIMARY KEY, token bigint unsigned NOT NULL);
//!
//! START TRANSACTION;
//! INSERT INTO fence (name, token) VALUES ('order-1', 42)
//! ON DUPLICATE KEY UPDATE token = GREATEST(token, 42);
//! SELECT token = 42 FROM fence WHERE name = 'order-1' FOR UPDATE;
//! -- 0: a later holder has written. ROLLBACK, and stop.
//! -- 1: read and write what the lock protects, then
//! COMMIT;
//! ```
//!
//! # An object store
//!
//! There is no transaction, but a write can depend on the object that it replaces (`If-Match` with
//! the entity tag; in Google's store `x-goog-if-generation-match`). Store the token in the object's
//! body. In its metadata the token would not change an entity tag that is a hash of the body.
//!
//! 1. Read the object, its entity tag and the token in its body. If that token is greater than
//!    yours, a later holder has written: stop.
//! 2. Write the new object with your token in its body, on condition that the entity tag is
//!    still the one that you read (`If-None-Match: *` if there was no object).
//! 3. If that is refused (412), another client wrote in between, perhaps an earlier holder whose
//!    write was delayed. What you read is out of date: begin again with step 1.
//!
//! The condition makes the check and the write one step. An unconditional write after a check does
//! not.
