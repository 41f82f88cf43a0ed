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
//! CREATE PROCEDURE check_fence(k text, t bigint) LANGUAGE plpgsql AS $$
//! BEGIN
//!     INSERT INTO fence VALUES (k, t)
//!     ON CONFLICT (key) DO UPDATE SET token = t WHERE fence.token <= t;
//!     IF NOT FOUND THEN RAISE 'stale fencing token %', t; END IF;
//! END $$;
//!
//! \set ON_ERROR_STOP on
//! BEGIN;
//! CALL check_fence('order-1', 42);
//! -- Read and write here.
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
//! The table must use InnoDB. Read nothing before the `CALL`, because the first read fixes the
//! snapshot. After an error the transaction is read-only, so roll back before you continue:
//!
//! ```sql
//! CREATE TABLE fence (name varbinary(128) PRIMARY KEY, token bigint unsigned NOT NULL);
//! DELIMITER //
//! CREATE PROCEDURE check_fence(k varbinary(128), t bigint unsigned) BEGIN
//!     DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
//!         ROLLBACK; START TRANSACTION READ ONLY; RESIGNAL;
//!     END;
//!     INSERT INTO fence VALUES (k, t) ON DUPLICATE KEY UPDATE token = GREATEST(token, t);
//!     IF (SELECT token FROM fence WHERE name = k FOR UPDATE) > t THEN
//!         SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'stale fencing token';
//!     END IF;
//! END //
//! DELIMITER ;
//!
//! START TRANSACTION;
//! CALL check_fence('order-1', 42);
//! -- Read and write here.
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
