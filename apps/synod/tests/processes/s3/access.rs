//! Keys of users, public buckets, policies, links and forms. The conformance test covers permissions and their end.

use ring::hmac;
use serde_json::{Value, json};

use super::{Keys, Response, S3, elements, settings, sign, start};
use crate::cluster::until;
use crate::secure::Secure;

/// A policy that allows anyone this action on this resource.
pub(super) fn policy(action: &str, resource: &str) -> String {
    let resource = format!("arn:aws:s3:::{resource}");
    json!({ "Statement": [{ "Effect": "Allow", "Principal": "*", "Action": action, "Resource": resource }] })
        .to_string()
}

/// Posts a form with these fields and a small file. Its signed policy allows exactly these values.
pub(super) async fn form(s3: &S3, bucket: &str, fields: &[(&str, &str)]) -> Response {
    let all = fields.iter().copied().chain([("bucket", bucket)]);
    let conditions = Vec::from_iter(all.map(|(name, value)| json!({ name: value })));
    let policy = json!({ "expiration": "9999-01-01T00:00:00Z", "conditions": conditions });
    post(s3, bucket, &policy.to_string(), fields, "a", "x").await
}

async fn post(
    s3: &S3,
    bucket: &str,
    policy: &str,
    fields: &[(&str, &str)],
    name: &str,
    contents: &str,
) -> Response {
    let encode =
        |bytes: &[u8]| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes);
    let policy = encode(policy.as_bytes());
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"test-secret");
    let signature = encode(hmac::sign(&key, policy.as_bytes()).as_ref());
    let signed = [("AWSAccessKeyId", "test"), ("policy", &policy), ("signature", &signature)];

    let head = "--B\r\nContent-Disposition: form-data; name=";
    let parts = fields
        .iter()
        .chain(&signed)
        .map(|(name, value)| format!("{head}\"{name}\"\r\n\r\n{value}\r\n"));
    let file = format!("{head}\"file\"; filename=\"{name}\"\r\n\r\n{contents}\r\n--B--\r\n");
    let request = format!("POST /{bucket} {}{file}", Vec::from_iter(parts).concat());
    let browser = S3 { keys: None, ..s3.clone() };
    browser.send(&request, &[("content-type", "multipart/form-data; boundary=B")]).await
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_key_has_the_rights_of_its_user_and_is_no_login() {
    let secure = Secure::start_with(1, &settings("")).await;
    secure.done("roles grant own read,write fs /buckets/box/ann/");
    secure.done("users add ann --role own");
    let keys = Keys::parse(&secure.done("users key ann laptop"));
    let root = S3 {
        connector: secure.anonymous(),
        ..secure.user("root").scope(S3::at(&secure.0.https[0])).await
    };
    let ann = S3 { keys: Some(keys.clone()), ..root.clone() };
    for request in ["PUT /box/private secret", "PUT /other"] {
        root.eventually(request).await;
    }

    ann.done("PUT /box/ann/k mine").await;
    assert_eq!(elements(&ann.done("GET /").await.body, "Name"), ["box"]);
    for request in ["GET /box/private", "GET /box", "PUT /box/anne x", "DELETE /box", "GET /other"]
    {
        assert_eq!(ann.send(request, &[]).await.code(), "AccessDenied", "{request}");
    }
    assert_eq!(
        ann.send("PUT /box/ann/copy", &[("x-amz-copy-source", "/box/private")]).await.status,
        403
    );
    assert_eq!(ann.send("PUT /box?acl=", &[("x-amz-acl", "public-read")]).await.status, 403);
    // The dots are part of the key.
    assert_eq!(ann.send("GET /box/ann/../private", &[]).await.code(), "NoSuchKey");

    let login = secure.anonymous().with(synod_tls::Credential::Token(keys.1.clone()));
    let client = synod_net::http::Client::new(
        login,
        synod_net::http::Timeouts::new(crate::cluster::TIMEOUT, crate::cluster::TIMEOUT),
    );
    let me = client
        .send(&secure.0.https[0], &synod_net::http::Request::post("/auth/me", ""))
        .await
        .unwrap();
    assert_eq!(me.status(), 401);
    secure.done("users revoke-token ann laptop");
    assert_eq!(ann.send("GET /box/ann/k", &[]).await.code(), "InvalidAccessKeyId");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn anyone_gets_only_what_a_bucket_allows() {
    let (_cluster, s3) = start(1, "").await;
    let anyone = S3 { keys: None, ..s3.clone() };
    let headers = [("content-type", "text/html"), ("x-amz-acl", "public-read")];
    s3.send("PUT /box/page <script></script>", &headers).await;
    s3.done("PUT /box/plain x").await;
    s3.send("PUT /box/hidden x", &[("x-amz-acl", "private")]).await;
    for (acl, expected) in [
        ("private", [403, 403, 403]),
        ("public-read", [404, 200, 403]),
        ("public-read-write", [404, 200, 200]),
    ] {
        assert_eq!(s3.send("PUT /box?acl=", &[("x-amz-acl", acl)]).await.status, 200);
        for (request, status) in
            ["GET /box/missing", "GET /box", "PUT /box/new x"].into_iter().zip(expected)
        {
            assert_eq!(anyone.send(request, &[]).await.status, status, "{acl}: {request}");
        }
        // A bucket's ACL publishes no object.
        let objects = ["GET /box/plain", "HEAD /box/plain", "GET /box/hidden"];
        let others = ["GET /", "DELETE /box", "DELETE /box?cors=", "PUT /more"];
        for request in objects.into_iter().chain(others) {
            assert_eq!(anyone.send(request, &[]).await.status, 403, "{acl}: {request}");
        }
    }
    let page = anyone.done("GET /box/page").await;
    assert!(page.header("content-security-policy").starts_with("sandbox "), "{page:?}");
    assert!(!page.head.contains("allow-same-origin"));

    let mistyped = S3 { keys: Some(Keys("test".into(), "test-secret!".into())), ..s3.clone() };
    assert!(
        mistyped
            .send("GET /box", &[])
            .await
            .body
            .contains("for the host 127.0.0.1 and the path /box")
    );
    // A header that the signature does not cover would turn an upload into a copy.
    let signed = String::from_utf8(sign("PUT /box/copy", &[], s3.keys.as_ref())).unwrap();
    let changed = signed.replacen("\r\n", "\r\nx-amz-copy-source: /box/hidden\r\n", 1);
    assert_eq!(s3.exchange(changed.as_bytes()).await.status, 403);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_form_obeys_its_policy_after_the_name_of_its_file_is_filled_in() {
    let (_cluster, s3) = start(1, "").await;
    let policy = r#"{"expiration":"9999-01-01T00:00:00Z","conditions":[{"bucket":"box"},["starts-with","$key","in/a"],["starts-with","$tagging",""]]}"#;
    let fields = [
        ("key", "in/${filename}"),
        ("tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>"),
    ];

    // The variable is replaced only in the fields.
    let contents = "${filename}".repeat(20_000);
    for (name, status) in [("photos\\a.txt", 204), ("b.txt", 400)] {
        let response = post(&s3, "box", policy, &fields, name, &contents).await;
        assert_eq!(response.status, status, "{response:?}");
    }
    assert_eq!(elements(&s3.done("GET /box").await.body, "Key"), ["in/a.txt"]);
    assert!(s3.done("GET /box/in/a.txt").await.body == contents);
    assert_eq!(elements(&s3.done("GET /box/in/a.txt?tagging=").await.body, "Value"), ["v"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_field_or_header_that_would_have_no_effect_is_refused() {
    let (_cluster, s3) = start(1, "").await;
    for name in ["x-amz-meta-snowball-auto-extract", "x-minio-extract", "x-amz-grant-read-acp"] {
        for response in [
            s3.send("PUT /box/k x", &[(name, "true")]).await,
            form(&s3, "box", &[("key", "k"), (name, "true")]).await,
        ] {
            assert!(response.status == 501 && response.body.contains(name), "{response:?}");
        }
    }
    assert_eq!(form(&s3, "box", &[("key", "k"), ("if-none-match", "*")]).await.status, 501);
    let both = [("key", "k"), ("acl", "private"), ("x-amz-acl", "public-read")];
    assert_eq!(form(&s3, "box", &both).await.code(), "InvalidArgument");
    let create = s3.send("PUT /box", &[("x-amz-acl", "public-read")]).await;
    assert_eq!(create.code(), "BucketAlreadyOwnedByYou");
    assert_eq!(s3.send("GET /box/k", &[]).await.status, 404);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_policy_opens_one_action_on_its_keys_and_is_logged_and_listed() {
    let (cluster, s3) = start(1, "").await;
    let anyone = S3 { keys: None, ..s3.clone() };
    for request in ["PUT /box/in/old x", "PUT /box/secret x"] {
        s3.done(request).await;
    }
    let requests =
        ["GET /box/in/old", "GET /box?prefix=in%2F", "PUT /box/in/new x", "DELETE /box/in/new"];
    for (action, resource, expected) in [
        ("s3:GetObject", "box/in/*", [200, 403, 403, 403]),
        ("s3:ListBucket", "box", [403, 200, 403, 403]),
        ("s3:DeleteObject", "box/in/*", [403, 403, 403, 204]),
        ("s3:PutObject", "box/in/*", [403, 403, 200, 403]),
    ] {
        let policy = policy(action, resource);
        s3.done(&format!("PUT /box?policy= {policy}")).await;
        assert_eq!(s3.done("GET /box?policy=").await.body, policy);
        for (request, status) in requests.into_iter().zip(expected) {
            assert_eq!(anyone.send(request, &[]).await.status, status, "{action}: {request}");
        }
        for request in
            ["GET /box/secret", "PUT /box/secret y", "DELETE /box/secret", "GET /box?policy="]
        {
            assert_eq!(anyone.send(request, &[]).await.status, 403, "{action}: {request}");
        }
    }
    // The right to upload gives no way to read.
    for header in [("x-amz-acl", "public-read"), ("x-amz-copy-source", "/box/in/old")] {
        assert_eq!(anyone.send("PUT /box/in/new", &[header]).await.status, 403, "{header:?}");
    }

    // `s3cmd mv` writes the reported ACL to another key.
    s3.done(&format!("PUT /box?policy= {}", policy("s3:GetObject", "box/in/*"))).await;
    let reported = s3.done("GET /box/in/old?acl=").await.body;
    s3.done(&format!("PUT /box/secret?acl= {reported}")).await;
    assert_eq!(anyone.send("GET /box/secret", &[]).await.status, 403);
    assert_eq!(elements(&s3.done("GET /box?policyStatus=").await.body, "IsPublic"), ["true"]);

    // The first of these two objects goes to the trash, where it is not public.
    for _ in 0..2 {
        s3.send("PUT /box/logo x", &[("x-amz-acl", "public-read")]).await;
    }
    let doctor = cluster.synod(&["doctor"]).out;
    for line in [r#"box: anyone may read at "in/*""#, r#"1 object with a public ACL: "logo""#] {
        assert!(doctor.contains(line), "{doctor}");
    }
    for line in [r#"allows anyone {"in/*": {Put}}"#, r#""/buckets/box/logo" the ACL public-read"#] {
        let is_logged = || cluster.log(1).contains(line);
        until(line, async || is_logged().then_some(())).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_link_from_the_console_has_the_current_rights_of_its_maker() {
    let secure = Secure::start_with(1, &settings("")).await;
    secure.done("roles grant own read fs /buckets/box/ann/");
    secure.done("users add ann --role own");
    let token = secure.done("users token ann console").trim().to_owned();
    let ann = secure.anonymous().with(synod_tls::Credential::Token(token));
    let s3 = S3 {
        connector: secure.anonymous(),
        ..secure.user("root").scope(S3::at(&secure.0.https[0])).await
    };
    for request in ["PUT /box/ann/a%2Bb mine", "PUT /box/ann/other x", "PUT /box/secret x"] {
        s3.eventually(request).await;
    }
    let make = async |path: &str, valid_s: u64| {
        let call = json!({ "link": { "path": path, "host": "127.0.0.1", "valid_s": valid_s } });
        secure.http(&ann, "POST /fs/console", &call.to_string()).await
    };
    assert_eq!(make("/buckets/box/secret", 60).await.0, 403);
    assert_eq!(make("/buckets/box/ann/missing", 60).await.0, 400);
    assert_eq!(make("/buckets/box/ann/other", 604_801).await.0, 400);
    assert_eq!(secure.http(&ann, "POST /fs/console", r#"{"make_bucket":"mine"}"#).await.0, 403);

    let (_, answer) = make("/buckets/box/ann/a+b", 600).await;
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let target = answer["target"].as_str().unwrap();
    let open = async |method: &str, target: &str| {
        let request = format!("{method} {target} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n");
        s3.exchange(request.as_bytes()).await
    };
    assert_eq!(open("GET", target).await.body, "mine");
    let log = || secure.0.log(1);
    let line = r#"a link to "/buckets/box/ann/a+b" for 600 s"#;
    until(line, async || log().contains(line).then_some(())).await;
    assert_eq!(open("DELETE", target).await.status, 403);
    for (from, to) in [("a%2Bb", "other"), ("Expires=600", "Expires=6000"), ("%3Aann", "%3Aroot")] {
        assert_eq!(open("GET", &target.replace(from, to)).await.status, 403, "{to}");
    }
    secure.done("roles revoke own read fs /buckets/box/ann/");
    until("the link has ended", async || (open("GET", target).await.status == 403).then_some(()))
        .await;
}
