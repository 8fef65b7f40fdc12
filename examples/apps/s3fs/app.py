# /// script
# dependencies = ["s3fs==2026.9.0"]
# ///
"""s3fs: a file that was closed exists, and a move loses nothing."""

import s3fs

versioning = True


def files():
    return s3fs.S3FileSystem(use_listings_cache=False)


def add(bucket, value):
    with files().open(f"{bucket}/inbox/{value}", "wb") as file:
        file.write(b"%d" % value)


def read(bucket):  # an interrupted move may leave a file in both folders
    return {int(files().cat_file(path)) for folder in ("inbox", "moved") for path in files().find(f"{bucket}/{folder}")}


def move(bucket):
    for path in files().find(f"{bucket}/inbox"):
        files().mv(path, path.replace("inbox", "moved"))


maintenance = [move]
