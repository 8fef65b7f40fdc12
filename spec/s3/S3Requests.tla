----------------------------- MODULE S3Requests -----------------------------
(* Constructors for the requests and replies of S3. *)
EXTENDS TLC

Plain(op, k) == [op |-> op, key |-> k, condition |-> "none", version |-> 0, range |-> <<>>]

Get(k) == Plain("GetObject", k)
HeadOf(k) == Plain("HeadObject", k)
Put(k, body) == [body |-> body, intact |-> TRUE] @@ Plain("PutObject", k)
Delete(k) == Plain("DeleteObject", k)
Copy(from, k) == [source |-> from] @@ Plain("CopyObject", k)
Create(k) == Plain("CreateMultipartUpload", k)
Part(k, u, n, body) == [upload |-> u, number |-> n, body |-> body] @@ Plain("UploadPart", k)
PartCopy(k, u, n, from) ==
    [upload |-> u, number |-> n, source |-> from] @@ Plain("UploadPartCopy", k)
Complete(k, u, bodies) ==
    [upload |-> u, parts |-> [n \in DOMAIN bodies |-> [number |-> n, etag |-> bodies[n]]]]
    @@ Plain("CompleteMultipartUpload", k)
Abort(k, u) == [upload |-> u] @@ Plain("AbortMultipartUpload", k)
List(keys, after, n) == [prefix |-> keys, after |-> after, limit |-> n] @@ Plain("ListObjects", 0)
ListUploads(keys) == [prefix |-> keys] @@ Plain("ListMultipartUploads", 0)
ListVersions(k) == Plain("ListObjectVersions", k)

IfNoneMatch(r) == [condition |-> "If-None-Match: *"] @@ r
IfMatch(etag, r) == [condition |-> "If-Match", etag |-> etag] @@ r
OfVersion(id, r) == [version |-> id] @@ r
OfRange(first, last, r) == [range |-> <<first, last>>] @@ r
Damaged(r) == [intact |-> FALSE] @@ r

Code(status) == [status |-> status]
Wrote(body, id) == [status |-> 200, etag |-> body, version |-> id]
Deleted(id) == [status |-> 204, etag |-> <<0>>, version |-> id]
Got(etag, body) == [status |-> 200, etag |-> etag, body |-> body]
Tagged(etag) == [status |-> 200, etag |-> etag]
=============================================================================
