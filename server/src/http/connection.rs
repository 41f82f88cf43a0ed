//! Serves HTTP/1.1 on one connection, with limits on the size of a request and on its time.
//!
//! A connection is in one of three [phases](Phase): receiving a request, serving it, or idle.
//! Receiving and idling each have a timeout. Both are enforced here, because hyper's timer cannot
//! distinguish a slow sender from an idle connection, and closes without a response.
//!
//! hyper keeps reading while a request is served, and drops the request's future if the caller
//! disconnects.
//!
//! A connection normally stays open for the next request, and `respond` lists the exceptions. One
//! is a connection on a *spare slot*: it is above a connection limit, and was admitted only so that
//! a holder can renew or release.
//!
//! A waiter whose host has died would be granted the key, and would block it for a whole lease. So
//! while an acquire is unanswered, the kernel [probes](Probes) the caller's host with TCP
//! keep-alives. This node cannot know whether the leader has queued the acquire. It therefore
//! starts the probes for every acquire that takes longer than [`FIRST_CHECK`].

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use support::timer::LazyTimer;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};

use super::access::Admission;
use super::metrics::HttpMetrics;
use super::problem::{self, Code, Problem};
use super::request_head::{HEAD_BYTES_MAX, HEAD_FIELDS_MAX};
use super::routes::Route;
use super::shared::Shared;
use crate::sessions::{CHECK_PERIOD, ClientSlots, FIRST_CHECK, Probes, Socket, discard};

/// The time in which a request must arrive, counted from its first byte. For a connection's first
/// request it counts from the accept.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The time in which the caller must read a response and start its next request. Load balancers
/// commonly close idle connections after 60 s, and they should be the ones to close first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The time for the last bytes of a connection to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum size of a request's body. It has room for the longest key and label with every
/// character escaped.
const BODY_BYTES_MAX: usize = 4096;

/// The maximum size of the body of `/v1/finish`. A script may send a whole stack trace as the
/// `reason`. If the server refused that, the run would have no record, and the job would run again.
const FINISH_BYTES_MAX: usize = 65_536;

/// The event that a connection is waiting for. In `Receiving` and `Idle`, the `Instant` is the
/// deadline for that event.
#[derive(Clone, Copy)]
enum Phase {
    /// The rest of a request.
    Receiving(Instant),
    /// The outcome of a request. This phase has no deadline here, because the gateway, which sends
    /// the request to the leader, has its own timeouts. If the request may wait for a key, the
    /// `Instant` is the time of the next probe.
    Serving(Option<Instant>),
    /// The first byte of the next request.
    Idle(Instant),
}

struct State {
    phase: Phase,
    admission: Admission,
    /// `None` once hyper has finished, and [`serve`] has taken the stream back to close it.
    stream: Option<Box<dyn Socket>>,
    probes: Probes,
}

impl State {
    fn stream(&mut self) -> Pin<&mut dyn Socket> {
        Pin::new(self.stream.as_deref_mut().expect("hyper has ended by then"))
    }

    /// Probes the caller's host if `is_waiting`, and otherwise stops doing so.
    fn probe(&mut self, is_waiting: bool) {
        match self.stream.as_deref() {
            Some(stream) if is_waiting => self.probes.check(stream),
            Some(stream) => self.probes.relax(stream),
            None => {}
        }
    }
}

/// The state that the stream, the requests and the timer of a connection share.
#[derive(Clone)]
struct Connection(Arc<Mutex<State>>);

/// Serves a connection until it ends. Its first request must have arrived by `deadline`.
pub(super) async fn serve(
    stream: Box<dyn Socket>,
    admission: Admission,
    deadline: Instant,
    shared: Arc<Shared>,
    slots: &ClientSlots,
) {
    let connection = Connection(Arc::new(Mutex::new(State {
        phase: Phase::Receiving(deadline),
        admission,
        stream: Some(stream),
        probes: Probes::default(),
    })));
    let last = connection.exchange(&shared).await;
    let stream = connection.state().stream.take();
    let mut stream = stream.expect("it is taken only here");
    // `shared` has a handle to the driver, and a stopping server waits until all such handles are
    // gone. Drop it now, so that the stop does not wait while this connection closes.
    drop(shared);
    // Spare slots are few, so free this one at once by returning. `turn_away` writes `last` and
    // closes the stream in the background, which needs no slot.
    if connection.state().admission.is_spare() {
        return slots.turn_away(stream, last);
    }
    let closed = async {
        stream.write_all(last.as_bytes()).await?;
        stream.shutdown().await
    };
    // Read and discard what the caller still sends. Closing with unread input would reset the
    // connection, which can destroy the response.
    if let Ok(Ok(())) = timeout(CLOSE_TIMEOUT, closed).await {
        discard(&mut stream).await;
    }
}

impl Connection {
    /// Serves requests until the connection should close. Returns a last response for [`serve`] to
    /// write, which is empty unless a request timed out.
    async fn exchange(&self, shared: &Shared) -> String {
        let service = service_fn(|request| Box::pin(self.respond(request, shared)));
        let mut http = http1::Builder::new()
            .max_buf_size(HEAD_BYTES_MAX)
            .max_headers(HEAD_FIELDS_MAX)
            // Write the head and the body as separate buffers. Otherwise hyper would copy the body,
            // and many connections may share one large list of holders.
            .writev(true)
            .serve_connection(TokioIo::new(Watched(self.clone())), service);
        let (mut timer, mut stop) = (LazyTimer::new(), shared.stop.clone());
        let mut stopped = pin!(stop.changed());
        // `limits` watches the timeouts and the stop signal, and resolves when the connection must
        // close. Its value is true if the caller is owed a timeout response.
        //
        // tokio gives a task a budget of operations for each poll, and a caller that sends without
        // pause can use it all up. Then neither the timer nor the stop signal would fire, so
        // `unconstrained` exempts them from the budget.
        let mut limits = pin!(unconstrained(poll_fn(|cx| {
            let phase = self.state().phase;
            match phase {
                // `limits` never interrupts a request that is being served. The gateway has its own
                // timeouts, and watches the stop signal itself.
                Phase::Serving(None) => Poll::Pending,
                // The request may be waiting for a key, so probe its caller periodically.
                Phase::Serving(Some(mut due)) => {
                    while timer.poll(due, cx).is_ready() {
                        due = Instant::now() + CHECK_PERIOD;
                        let mut state = self.state();
                        state.phase = Phase::Serving(Some(due));
                        state.probe(true);
                    }
                    Poll::Pending
                }
                // In the other two phases, a stopping server closes without a response.
                _ if stopped.as_mut().poll(cx).is_ready() => Poll::Ready(false),
                Phase::Receiving(until) => timer.poll(until, cx).map(|()| true),
                Phase::Idle(until) => timer.poll(until, cx).map(|()| false),
            }
        })));
        // Run hyper until it finishes or `limits` resolves.
        let is_too_slow = poll_fn(|cx| match http.poll_without_shutdown(cx) {
            // hyper has finished with the connection. Ignore any error: it affects only this
            // caller, and hyper has already responded if it could.
            Poll::Ready(_) => Poll::Ready(false),
            Poll::Pending => limits.as_mut().poll(cx),
        });
        match is_too_slow.await {
            true => {
                let detail = format!("the request did not arrive within {REQUEST_TIMEOUT:?}");
                last_response(Code::RequestTimeout.because(detail), &shared.metrics)
            }
            false => String::new(),
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        shared: &Shared,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        // Normally the first byte of a request starts its timeout. But a pipelined request may have
        // been read while the previous one was being served, so start the timeout here too.
        self.note_input();
        let route = Route::of_path(request.uri().path());
        let outcome = self.answer(route, request, shared).await;
        let code = outcome.as_ref().err().map(|problem| problem.code);
        // Do not count a proxy's health checks, which would drown out the callers' responses.
        if route != Some(Route::Ready) {
            shared.metrics.count(code);
        }
        let mut response = response(outcome, route);
        let mut state = self.state();
        state.probe(false);
        // Close the connection after this response in three cases:
        // - `answer` returned before the phase `Serving`, so the body may be unread, and the start
        //   of the next request is unknown.
        // - The connection may not keep its slot, because it has shown no valid auth token
        //   (`is_proven`) or is on a spare slot.
        // - The server is stopping, which it signals by closing the channel `stop`.
        let has_read_all = matches!(state.phase, Phase::Serving(_));
        let may_stay = state.admission.is_proven() && !state.admission.is_spare();
        if !has_read_all || !may_stay || shared.stop.has_changed().is_err() {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        state.phase = Phase::Idle(Instant::now() + IDLE_TIMEOUT);
        Ok(response)
    }

    /// Checks the route and the token, reads the body, and serves the request.
    async fn answer(
        &self,
        route: Option<Route>,
        request: Request<Incoming>,
        shared: &Shared,
    ) -> Result<Bytes, Problem> {
        let (head, body) = request.into_parts();
        let route = Route::check(route, &head.method)?;
        // A public route needs no auth token, and its body is not read. The phase stays
        // `Receiving`, so `respond` closes the connection after the response.
        if route.is_public() {
            return route.serve_public(shared, &head.uri);
        }
        let (access, is_for_holders) = (&shared.access, route.is_for_holders());
        let checked = access.check(&mut self.state().admission, &head.headers, is_for_holders);
        let caller = match checked {
            Err(problem) if problem.code == Code::Limit => {
                // Read and discard the body before refusing. At a connection limit the socket may
                // be closed right after the response. Unread input would turn that close into a
                // reset, which can destroy the response.
                let _ = read(body, route).await;
                return Err(problem);
            }
            checked => checked?,
        };
        let body = read(body, route).await?;
        // `/v1/once` acquires its job's key, so it can wait just as an acquire does.
        let may_queue = matches!(route, Route::Acquire | Route::Once);
        let next_probe = may_queue.then(|| Instant::now() + FIRST_CHECK);
        self.state().phase = Phase::Serving(next_probe);
        route.serve(shared, &caller, &head.uri, &body).await
    }

    /// Starts the timeout for a new request, if the connection was idle.
    fn note_input(&self) {
        let mut state = self.state();
        if let Phase::Idle(_) = state.phase {
            state.phase = Phase::Receiving(Instant::now() + REQUEST_TIMEOUT);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn read(body: Incoming, route: Route) -> Result<Bytes, Problem> {
    let bytes_max = match route {
        Route::Finish => FINISH_BYTES_MAX,
        _ => BODY_BYTES_MAX,
    };
    let too_large = || Code::TooLarge.because(format!("a body has at most {bytes_max} bytes"));
    // If `Content-Length` is already too large, refuse without reading.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(_) => Err(Code::BadRequest.because("the body is incomplete or badly framed")),
    }
}

fn response(outcome: Result<Bytes, Problem>, route: Option<Route>) -> Response<Full<Bytes>> {
    // Forbid caching. A response is valid only at this moment, and it may contain a grant's handle,
    // which is a secret.
    let response = Response::builder().header(header::CACHE_CONTROL, "no-store");
    let (response, content_type, body) = match outcome {
        Ok(body) => (response, "application/json", body),
        Err(problem) => {
            let response = match (problem.code, route) {
                (Code::Unauthorized, _) => response.header(header::WWW_AUTHENTICATE, "Bearer"),
                (Code::MethodNotAllowed, Some(route)) => {
                    response.header(header::ALLOW, route.method().as_str())
                }
                _ => response,
            };
            let response = response.status(problem.code.status());
            (response, problem::CONTENT_TYPE, problem.to_json().into())
        }
    };
    let response = response.header(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
        .body(Full::new(body))
        .expect("the header fields are constants")
}

/// Returns a complete response that also closes the connection, for a request that hyper has not
/// read.
pub(super) fn last_response(problem: Problem, metrics: &HttpMetrics) -> String {
    let (code, body) = (problem.code, problem.to_json());
    metrics.count(Some(code));
    format!(
        "HTTP/1.1 {}\r\ncontent-type: {}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        code.status(),
        problem::CONTENT_TYPE,
        body.len(),
    )
}

/// A connection's stream, wrapped so that arriving bytes start the request timeout.
struct Watched(Connection);

impl AsyncRead for Watched {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.0.state().stream().poll_read(cx, buf))?;
        self.0.note_input();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.state().stream().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.state().stream().poll_write_vectored(cx, parts)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.state().stream().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.state().stream().poll_shutdown(cx)
    }
}
