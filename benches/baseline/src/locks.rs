//! Exclusive locks with queues. A release grants the key to the next waiter in the same batch.

use std::collections::{HashMap, VecDeque};

use ticketing_wire::{Acquire, HELLO_KEY, Key, Owner, Release, Reply, Request, Token};

#[derive(Default)]
pub struct Locks {
    keys: HashMap<Key, Lock>,
    tokens_granted: u64,
}

#[derive(Default)]
struct Lock {
    holder: Option<Token>,
    /// The session and the request of each waiter.
    queue: VecDeque<(usize, Owner)>,
}

impl Locks {
    /// Carries out a request of `session`, and calls `reply` with each session that gets a reply.
    pub fn decide(
        &mut self,
        session: usize,
        request: Request,
        mut reply: impl FnMut(usize, Reply),
    ) {
        let key = match &request {
            Request::Acquire(Acquire { key, .. }) | Request::Release(Release { key, .. }) => {
                key.clone()
            }
            // At level 1 that leaves the hello, which is a release of token 0.
            _ => HELLO_KEY.parse().expect("it is a key"),
        };
        let lock = self.keys.entry(key.clone()).or_default();
        match request {
            Request::Acquire(acquire) => lock.queue.push_back((session, acquire.owner)),
            Request::Release(Release { token, key }) => {
                match lock.holder.take_if(|holder| *holder == token) {
                    Some(_) => reply(session, Reply::Released { token, key }),
                    None => reply(session, Reply::NotCurrent { token, key }),
                }
            }
            _ => {
                let token = Token::new(0);
                return reply(session, Reply::NotCurrent { token, key });
            }
        }
        if lock.holder.is_none()
            && let Some((session, owner)) = lock.queue.pop_front()
        {
            self.tokens_granted += 1;
            let token = *lock.holder.insert(Token::new(self.tokens_granted));
            reply(session, Reply::Granted { token, owner, key });
        }
    }
}
