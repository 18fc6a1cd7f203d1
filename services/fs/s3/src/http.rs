//! The steps of one HTTP request, around those of `s3s`.
//!
//! Next: `s3s` parses the request, checks its signature with `access.rs`, and calls the operation
//! from the table in `api.rs`.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::header::{
    CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::HeaderValue;
use hyper::{Method, Request, Response, StatusCode};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::host::{S3Host, VirtualHost};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Error, S3Result, StdError, s3_error};
use synod_http::{Buffers, ConnectionSlot, HttpServer, Origin, Security};
use synod_io::panic::tolerate_future;
use synod_runtime::Health;

use crate::access::{Arrival, Keys};
use crate::api::Gateway;
use crate::exchange::Exchange;
use crate::forms::{self, MAX_FIELDS_BYTES};
use crate::meter::Meter;
use crate::repair::{Originals, Repairer, Unchunk};
use crate::settings::Settings;
use crate::{cors, probes, screen};

/// The longest XML body. A deletion of 1,000 long keys fits.
const MAX_XML_BYTES: usize = 2 << 20;
/// Shorter documents are not counted in the buffers.
const SMALL_XML_BYTES: usize = 16 << 10;
/// Scripts run, but in an origin of their own, even if a proxy serves the console under the same name.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-downloads";

#[derive(Clone, Default)]
pub(crate) struct Counters {
    requests: Counter,
    failures: Counter,
    pub(crate) expired: Counter,
}

impl Counters {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let counters = Self::default();
        for (name, help, counter) in [
            ("synod_s3_requests", "Requests of S3's clients", &counters.requests),
            (
                "synod_s3_failures",
                "Requests of S3's clients that ended with a status of 500 or more",
                &counters.failures,
            ),
            (
                "synod_s3_expired",
                "Objects and uploads that lifecycle rules have removed",
                &counters.expired,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        counters
    }
}

/// The facts that the requests of one connection share.
pub(crate) struct Connection {
    pub(crate) origin: Origin,
    pub(crate) buffers: Buffers,
    pub(crate) slot: Arc<ConnectionSlot>,
}

pub(crate) struct Router {
    /// The verdict on the file system, which holds the objects.
    health: Health,
    http: HttpServer,
    gateway: Gateway,
    security: Arc<Security>,
    requests: S3Service,
    forms: S3Service,
    repairer: Repairer,
}

impl Router {
    pub(crate) fn new(gateway: Gateway, http: &HttpServer) -> Self {
        let security = http.security().clone();
        let keys = Keys { gateway: gateway.clone(), security: security.clone() };
        let builder = |config: &S3Config| {
            let mut builder = S3ServiceBuilder::new(gateway.clone());
            builder.set_config(Arc::new(StaticConfigProvider::new(config.clone().into())));
            builder.set_host(Domains(gateway.settings.clone()));
            builder.set_auth(keys.clone());
            builder.set_access(keys.clone());
            builder
        };
        let mut config = S3Config::default();
        config.xml_max_body_size = MAX_XML_BYTES;
        config.form_max_field_size = MAX_FIELDS_BYTES;
        config.form_max_fields_size = MAX_FIELDS_BYTES + 2 * forms::PIECE_BYTES;
        // The library holds a form's file in memory.
        config.post_object_max_file_size = gateway.memory.available_permits() as u64;
        let requests = builder(&config).build();
        let mut unchunker = builder(&config);
        unchunker.set_route(Unchunk);

        // A form is valid until its policy expires. The library would also end it 15 minutes after signing.
        config.presigned_url_max_skew_time_secs = u32::MAX;
        let forms = builder(&config).build();
        let repairer = Repairer { keys, unchunker: unchunker.build() };
        let health = http.health_of("fs");
        Self { requests, forms, repairer, gateway, security, health, http: http.clone() }
    }

    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> Response<Sending> {
        connection.slot.set_idle(false);
        let busy = Busy(connection.slot.clone());
        // Health checks count in no metric, and are answered in every state of the node.
        if self.bucket_in_host(&request).is_none()
            && let Some(answer) = probes::answer(&request, &self.health, &self.http, &self.gateway)
        {
            return answer.unwrap_or_else(error_response).map(|body| Sending { body, _busy: busy });
        }

        let is_head = request.method() == Method::HEAD;
        // A fault of the file system ends the request at once, instead of after its timeouts.
        let routed = tokio::select! {
            biased;
            fault = self.health.failed() => Err(s3_error!(ServiceUnavailable, "{}", fault.refusal())),
            why = self.http.refusal_for_restore("fs") => Err(s3_error!(ServiceUnavailable, "{why}")),
            routed = self.route(request, connection) => routed,
        };
        let mut response = routed.unwrap_or_else(error_response);
        if is_head
            && response.status() == StatusCode::OK
            && response.headers().contains_key(CONTENT_RANGE)
        {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }

        let counters = &self.gateway.counters;
        counters.failures.inc_by(response.status().is_server_error().into());
        let headers = response.headers_mut();
        headers.insert("x-amz-request-id", counters.requests.inc().into());
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        // Browsers show no PDF in a sandbox, and run none as a page.
        if headers.get(CONTENT_TYPE).is_none_or(|kind| kind != "application/pdf") {
            headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
        }
        response.map(|body| Sending { body, _busy: busy })
    }

    async fn route(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> S3Result<Response<Body>> {
        self.gateway.await_first_buckets().await?;
        let is_cross_origin =
            request.headers().contains_key(ORIGIN) || request.method() == Method::OPTIONS;
        let rules = match self.bucket_of(&request).filter(|_| is_cross_origin) {
            Some(bucket) => self.gateway.cors_rules(bucket).await?,
            None => Vec::new(),
        };
        if request.method() == Method::OPTIONS {
            return cors::preflight(&rules, request.headers());
        }

        let allowed = cors::allow(&rules, request.method(), request.headers());
        let mut response = self.call(request, connection).await.unwrap_or_else(error_response);
        response.headers_mut().extend(allowed);
        Ok(response)
    }

    async fn call(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> S3Result<Response<Body>> {
        let (mut head, body) = request.into_parts();
        let is_form = forms::is_form(&head);
        let meter = Meter::new(&connection.buffers);
        let length_bytes = hyper::body::Body::size_hint(&body).exact();
        let mut body = meter.watch(body);
        let originals = match is_form {
            true => Originals::default(),
            false => self.repairer.repair(&mut head, &mut body).await?,
        };
        screen::check(&mut head)?;

        let (service, body, form) = match is_form {
            true => {
                let (body, fields) = forms::prepare(&head, body).await?;
                let body = meter.in_turn(body, &fields, length_bytes, &self.gateway.form_memory);
                (&self.forms, body, fields)
            }
            false => (&self.requests, body, forms::Fields::new()),
        };
        let arrival = Arc::new(Arrival {
            origin: connection.origin.of_request(&head.headers),
            meter,
            form,
            exchange: Exchange::new(&head, connection.origin.is_secure(), originals),
            is_identified: false.into(),
            is_parsed: false.into(),
        });

        // The operation runs within the library's call. Only the request's extensions pass through
        // the library, so they carry the facts about the connection.
        head.extensions.insert(arrival.clone());
        let response = tolerate_future(pin!(service.call(Request::from_parts(head, body)))).await;
        // If this server has cut the body off, that is the cause of the library's error.
        arrival.meter.refusal().map_or(Ok(()), Err)?;
        let response = response.ok_or_else(|| match arrival.is_parsed.load(Relaxed) {
            true => s3_error!(InternalError, "the request has met a bug; see the node's log"),
            false => s3_error!(InvalidRequest, "the request is malformed"),
        })?;
        let mut response =
            response.map_err(|_| s3_error!(InternalError, "the response cannot be written"))?;

        let exchange = &arrival.exchange;
        probes::refuse_administration(exchange.uri.path(), &response)?;
        if is_form {
            exchange.finish_form(&mut response);
        }
        exchange.finish(&mut response);
        if let Some(xml) = response.body().bytes().filter(|xml| xml.len() > SMALL_XML_BYTES) {
            *response.body_mut() = connection.buffers.hold(xml).into();
        }
        // A caller that was identified has got its own line, with the missing right.
        if response.status() == StatusCode::FORBIDDEN && !arrival.is_identified.load(Relaxed) {
            self.security.audit(
                "",
                connection.origin.address(),
                "the access key or signature for S3 is not valid",
            );
            // The library gives no reason, and the usual one is a proxy.
            if response
                .body()
                .bytes()
                .is_some_and(|xml| xml.ends_with(b"<Code>SignatureDoesNotMatch</Code></Error>"))
            {
                let host = exchange.host();
                let path = exchange.uri.path();
                return Err(s3_error!(
                    SignatureDoesNotMatch,
                    "the secret is wrong, or a proxy has changed the request: it arrived for the host {host} and the path {path}"
                ));
            }
        }
        Ok(response)
    }

    fn bucket_in_host<'a>(&self, request: &'a Request<Incoming>) -> Option<&'a str> {
        bucket_in(&self.gateway.settings, request.headers().get(HOST)?.to_str().ok()?)
    }

    fn bucket_of<'a>(&self, request: &'a Request<Incoming>) -> Option<&'a str> {
        self.bucket_in_host(request).or_else(|| request.uri().path().split('/').nth(1))
    }
}

fn error_response(error: S3Error) -> Response<Body> {
    error.to_http_response().unwrap_or_else(|_| {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// The bucket in a host name such as `photos.s3.example.com:7901`.
fn bucket_in<'a>(settings: &Settings, host: &'a str) -> Option<&'a str> {
    let name = host.split(':').next()?;
    // With the domains `example.com` and `s3.example.com`, the longer one decides.
    let prefixes = settings.domains.iter().filter_map(|domain| {
        let (prefix, rest) = name.split_at_checked(name.len().checked_sub(domain.len())?)?;
        (rest.eq_ignore_ascii_case(domain) && (prefix.is_empty() || prefix.ends_with('.')))
            .then_some(prefix)
    });
    prefixes.min_by_key(|prefix| prefix.len())?.strip_suffix('.')
}

struct Domains(Arc<Settings>);

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let whole = VirtualHost::new(host);
        Ok(match bucket_in(&self.0, host) {
            Some(bucket) => whole.with_bucket(bucket),
            None => whole,
        })
    }
}

/// Keeps a connection from being evicted while it serves a request.
struct Busy(Arc<ConnectionSlot>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set_idle(true);
    }
}

/// The body of a response, whose request lasts until the body is sent.
pub(crate) struct Sending {
    body: Body,
    _busy: Busy,
}

impl hyper::body::Body for Sending {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        hyper::body::Body::size_hint(&self.body)
    }
}
