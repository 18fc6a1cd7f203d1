// The ordinary calls of minio-js and of Amazon's SDK. `s3_ordinary.py` names the function and a new bucket.

const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { Readable } = require("node:stream");
const { buffer, text } = require("node:stream/consumers");

const { AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, S3_SERVER } = process.env;
const PART_BYTES = 5 << 20;
const KEY = "dir/ä b+c";

/** Checks that a call fails on synod, with an error that names the feature. */
async function refused(call, feature) {
  if (S3_SERVER === "synod") await assert.rejects(call, new RegExp(`${feature}.*not supported by synod`));
}

function post(url, fields, contents) {
  const form = new FormData();
  for (const [name, value] of Object.entries(fields)) form.append(name, value);
  form.append("file", new Blob([contents]), "upload.txt");
  return fetch(url, { method: "POST", body: form });
}

async function minioJs(bucket) {
  const { Client } = require("minio");
  const { hostname, port } = new URL(AWS_ENDPOINT_URL);
  const keys = { accessKey: AWS_ACCESS_KEY_ID, secretKey: AWS_SECRET_ACCESS_KEY };
  const s3 = new Client({ endPoint: hostname, port: Number(port), useSSL: false, partSize: PART_BYTES, ...keys });

  await s3.makeBucket(bucket);
  assert.deepEqual([await s3.bucketExists(bucket), await s3.bucketExists("missing")], [true, false]);
  await s3.putObject(bucket, KEY, "hello", 5, { "Content-Type": "text/plain", colour: "red" });
  assert.equal((await s3.statObject(bucket, KEY)).metaData.colour, "red");
  assert.equal(await text(await s3.getPartialObject(bucket, KEY, 1, 3)), "ell");
  await assert.rejects(s3.getObject(bucket, "missing"), { code: "NoSuchKey" });
  await s3.setObjectTagging(bucket, KEY, { a: "b" });
  assert.deepEqual(await s3.getObjectTagging(bucket, KEY), [{ Key: "a", Value: "b" }]);
  await s3.copyObject(bucket, "copy", `/${bucket}/${KEY}`);

  // This client takes an upload's id of decimal digits for a number, so many ids are tried.
  for (let round = 0; round < 20; round++) {
    const id = await s3.initiateNewMultipartUpload(bucket, "begun", {});
    assert.equal(typeof id, "string");
    assert.equal(await s3.findUploadId(bucket, "begun"), id);
    await s3.removeIncompleteUpload(bucket, "begun");
  }
  const large = randomBytes(2 * PART_BYTES + 1);
  await s3.putObject(bucket, "large", Readable.from([large]));
  assert.ok(large.equals(await buffer(await s3.getObject(bucket, "large"))));

  assert.ok((await fetch(await s3.presignedPutObject(bucket, "put", 60), { method: "PUT", body: "by URL" })).ok);
  assert.equal(await (await fetch(await s3.presignedGetObject(bucket, "put", 60))).text(), "by URL");
  const policy = s3.newPostPolicy();
  policy.setBucket(bucket);
  policy.setKey("posted");
  const { postURL, formData } = await s3.presignedPostPolicy(policy);
  assert.equal((await post(postURL, formData, "by form")).status, 204);

  await refused(() => s3.setBucketVersioning(bucket, { Status: "Enabled" }), "versioning");
  await refused(() => s3.setBucketEncryption(bucket), "encryption");
  const names = ["copy", KEY, "large", "posted", "put"];
  for (const listing of [s3.listObjects(bucket, "", true), s3.listObjectsV2(bucket, "", true)]) {
    assert.deepEqual(await listing.map((object) => object.name).toArray(), names);
  }
  await s3.removeObjects(bucket, names);
  await s3.removeBucket(bucket);
}

async function awsJs(Bucket) {
  const { S3, GetObjectCommand, PutObjectCommand, paginateListObjectsV2 } = require("@aws-sdk/client-s3");
  const { Upload } = require("@aws-sdk/lib-storage");
  const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
  const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");
  const client = new S3({ forcePathStyle: true });
  const object = { Bucket, Key: KEY };

  await client.createBucket({ Bucket });
  const { ETag } = await client.putObject({ ...object, Body: "hello", CacheControl: "max-age=60" });
  assert.equal(await (await client.getObject({ ...object, Range: "bytes=1-3" })).Body.transformToString(), "ell");
  await assert.rejects(client.headObject({ Bucket, Key: "missing" }), { name: "NotFound" });
  await assert.rejects(client.putObject({ ...object, Body: "x", IfNoneMatch: "*" }), { name: "PreconditionFailed" });
  await client.copyObject({ Bucket, Key: "copy", CopySource: encodeURIComponent(`${Bucket}/${KEY}`) });

  // A stream is sent in chunks, with a trailing checksum.
  const chunk = randomBytes(100_000);
  await client.putObject({ Bucket, Key: "stream", Body: Readable.from([chunk]), ContentLength: chunk.length });
  assert.ok(chunk.equals(await buffer((await client.getObject({ Bucket, Key: "stream" })).Body)));

  for (const Body of [randomBytes(10), randomBytes(2 * PART_BYTES + 1)]) {
    const { Location } = await new Upload({ client, params: { Bucket, Key: "up/ä b", Body } }).done();
    assert.equal(new URL(Location).href, `${AWS_ENDPOINT_URL}/${Bucket}/up/%C3%A4%20b`);
    assert.ok(Body.equals(await buffer((await client.getObject({ Bucket, Key: "up/ä b" })).Body)));
  }

  const url = await getSignedUrl(client, new GetObjectCommand({ ...object, ResponseContentType: "text/plain" }));
  assert.equal(await (await fetch(url)).text(), "hello");
  const unchanged = await fetch(url, { headers: { "If-None-Match": ETag } });
  assert.deepEqual([unchanged.status, unchanged.headers.get("cache-control")], [304, "max-age=60"]);
  const putUrl = await getSignedUrl(client, new PutObjectCommand({ Bucket, Key: "put" }));
  assert.ok((await fetch(putUrl, { method: "PUT", body: "by URL", headers: { Expires: "0" } })).ok);
  const form = await createPresignedPost(client, { Bucket, Key: "posted" });
  const posted = await post(form.url, form.fields, "by form");
  assert.equal(posted.headers.get("location"), `${AWS_ENDPOINT_URL}/${Bucket}/posted`);

  const versioning = { Bucket, VersioningConfiguration: { Status: "Enabled" } };
  await refused(() => client.putBucketVersioning(versioning), "versioning");
  await refused(() => client.putObject({ ...object, Body: "x", ServerSideEncryption: "AES256" }), "encryption");
  const keys = [];
  for await (const page of paginateListObjectsV2({ client, pageSize: 4 }, { Bucket })) {
    keys.push(...page.Contents.map(({ Key }) => Key));
  }
  assert.deepEqual(keys, ["copy", KEY, "posted", "put", "stream", "up/ä b"]);
  await client.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
  await client.deleteBucket({ Bucket });
}

// Node exits with status 0 if a promise is pending and no event is left, so the status starts as a failure.
process.exitCode = 1;
({ minioJs, awsJs })[process.argv[2]](process.argv[3]).then(() => process.exit(0));
