//! Serves the status of a namespace or a pod. All that it reads, it reads as the user who asks.

use crate::user_client::Factory;
use axum::body::Body;
use coracle_api::User;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_diagnosis::user_status::{UserStatus, UserStatusError};
use http::{Method, Request, Response};
use serde_json::json;

/// `NAMESPACE` or `NAMESPACE/pods/POD` follows.
pub const PREFIX: &str = "/coracle/status/namespaces/";

pub async fn answer(
    client_of: &Factory,
    status: &UserStatus,
    request: Request<Body>,
) -> ApiResult<Response<Body>> {
    let (head, _) = request.into_parts();
    if head.method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }
    let user: &User = head.extensions.get().ok_or_else(ApiError::unauthorized)?;
    let client = client_of(user.clone());

    let rest = head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let words: Vec<&str> = rest.split('/').collect();
    if words
        .iter()
        .any(|word| coracle_object::names::check_subdomain(word).is_err())
    {
        return Err(ApiError::no_resource());
    }

    let body = match words.as_slice() {
        [namespace] => json!(
            status
                .of_namespace(&client, namespace)
                .await
                .map_err(api_error)?
        ),
        [namespace, "pods", pod] => {
            let problem = status
                .of_pod(&client, namespace, pod)
                .await
                .map_err(api_error)?;
            json!({"problems": problem.as_slice()})
        }
        _ => return Err(ApiError::no_resource()),
    };
    Ok(json_response(200, body.to_string()))
}

fn api_error(error: UserStatusError) -> ApiError {
    match error {
        UserStatusError::Api(error) if error.is_not_found() => ApiError::no_resource(),
        UserStatusError::Api(error) if error.code() == Some(403) => {
            ApiError::forbidden(error.to_string())
        }
        other => ApiError::unavailable(other.to_string()),
    }
}
