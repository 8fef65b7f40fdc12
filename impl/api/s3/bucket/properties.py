"""The operations on a bucket's default encryption, website, payer and acceleration."""

from typing import Final

from impl import s3_errors
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import documents
from impl.api.s3.bucket.configuration import Configuration
from impl.api.s3.call import Call, xml_response
from impl.api.s3.wire import properties, xml_structs
from impl.api.s3.wire.properties import AccelerateConfiguration, RequestPaymentConfiguration

_PAYER: Final = "x-amz-request-payer"


class Properties:
    """The handlers of these operations."""

    def __init__(self, configuration: Configuration) -> None:
        self._put = configuration.put_documents

    async def encryption(self, call: Call) -> Response:
        """GetBucketEncryption. Unlike at AWS, a new bucket has no default."""
        if (rule := call.found.documents.encryption) is None:
            raise s3_errors.ServerSideEncryptionConfigurationNotFound(BucketName=call.bucket)
        return xml_response(properties.write_encryption(rule))

    async def put_encryption(self, call: Call) -> Response:
        """PutBucketEncryption. It applies to objects and uploads that begin after it."""
        return await self._put(call, 200, encryption=await documents.read(call, properties.read_encryption))

    async def delete_encryption(self, call: Call) -> Response:
        """DeleteBucketEncryption."""
        return await self._put(call, 204, encryption=None)

    async def website(self, call: Call) -> Response:
        """GetBucketWebsite."""
        if (website := call.found.documents.website) is None:
            raise s3_errors.NoSuchWebsiteConfiguration(BucketName=call.bucket)
        return xml_response(xml_structs.write(website))

    async def put_website(self, call: Call) -> Response:
        """PutBucketWebsite."""
        return await self._put(call, 200, website=await documents.read(call, properties.read_website))

    async def delete_website(self, call: Call) -> Response:
        """DeleteBucketWebsite."""
        return await self._put(call, 204, website=None)

    async def payer(self, call: Call) -> Response:
        """GetBucketRequestPayment."""
        payment = RequestPaymentConfiguration("Requester" if call.found.documents.requester_pays else "BucketOwner")
        return xml_response(xml_structs.write(payment))

    async def put_payer(self, call: Call) -> Response:
        """PutBucketRequestPayment."""
        payment = await documents.read_as(call, RequestPaymentConfiguration)
        return await self._put(call, 200, requester_pays=payment.payer == "Requester")

    async def acceleration(self, call: Call) -> Response:
        """GetBucketAccelerateConfiguration."""
        is_suspended = call.found.documents.is_acceleration_suspended
        return xml_response(xml_structs.write(AccelerateConfiguration("Suspended" if is_suspended else None)))

    async def put_acceleration(self, call: Call) -> Response:
        """PutBucketAccelerateConfiguration, to switch it off."""
        status = (await documents.read_as(call, AccelerateConfiguration)).status
        if status == "Enabled":
            raise s3_errors.NotImplementedByS3(
                "There is no transfer acceleration here; its Status can only be Suspended."
            )
        return await self._put(call, 200, is_acceleration_suspended=status is not None)


def charged(call: Call) -> HeaderPairs:
    """The answer's headers if the requester pays. Nobody is billed, but other accounts must agree to be, as in S3.

    Raises AccessDenied.
    """
    identity = call.verified.identity
    if call.authorizer is None or not call.found.documents.requester_pays:
        return ()
    if identity.root or identity.owner == call.found.owner:
        return ()
    if identity.anonymous or call.headers.get(_PAYER, "").lower() != "requester":
        raise s3_errors.AccessDenied(f"Requesters pay for this bucket: sign the request, and send {_PAYER}: requester.")
    return (("x-amz-request-charged", "requester"),)
