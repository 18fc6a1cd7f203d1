//! The messages of gRPC's health service.

service! {
    "grpc.health.v1.Health" {
        Check(HealthCheckRequest) -> HealthCheckResponse;
    }
}

enumerations! {
    ServingStatus {
        Unknown "UNKNOWN", Serving "SERVING", NotServing "NOT_SERVING", ServiceUnknown "SERVICE_UNKNOWN"
    }
}

messages! {
    HealthCheckRequest { 1 service: string, }
    HealthCheckResponse { 1 status: (enum ServingStatus), }
}

/// The path of the streaming variant of `Check`, which has the same messages.
pub const HEALTH_WATCH_PATH: &str = "/grpc.health.v1.Health/Watch";
