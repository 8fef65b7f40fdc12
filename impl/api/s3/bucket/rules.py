"""The operations that read and set a bucket's rules (`impl/rules`)."""

from impl.api.http.exchange import Answer
from impl.api.s3 import documents, wishes
from impl.api.s3.bucket.configuration import Configuration
from impl.api.s3.call import Call, xml_answer
from impl.api.s3.wire import errors, rule_checks, xml_structs
from impl.rules.elements import Element
from impl.rules.object_lock import ObjectLockConfiguration


class Rules:
    """The operations on the rules of buckets."""

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration

    async def object_lock(self, call: Call) -> Answer:
        """GetObjectLockConfiguration."""
        return _shown(call, call.found.documents.object_lock, errors.ObjectLockConfigurationNotFound)

    async def put_object_lock(self, call: Call) -> Answer:
        """PutObjectLockConfiguration. It changes no version that exists."""
        wanted = await documents.read_as(call, ObjectLockConfiguration, wishes.DEFAULT_EVENT_HOLD)
        return await self._configuration.put_documents(call, 200, object_lock=rule_checks.object_lock(wanted))


def _shown(call: Call, document: Element | None, missing: type[errors.S3Error]) -> Answer:
    if document is None:
        raise missing(BucketName=call.bucket)
    return xml_answer(xml_structs.write(document))
