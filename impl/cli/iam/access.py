"""`amberio access`."""

import json
from typing import Annotated

import typer
from botocore.exceptions import ClientError

from impl.access.arns import S3_ARN
from impl.cli.declaring import command, group
from impl.cli.iam.client import ForGroup, ForRole, ForUser, Iam, Tenant, holder_of
from impl.cli.session import Session

app = group("Who am I, and why is a request allowed or denied?")


@command(app, "access whoami")
def whoami(session: Session) -> None:
    """Print the account, user or session that your key belongs to."""
    caller = Iam(session).call("GetCallerIdentity")
    session.show(caller, caller["Arn"])


@command(app, 'access explain "$REFERENCE"')
def explain(
    session: Session,
    reference: Annotated[str, typer.Argument(help="The header x-amberio-denial, or the message that ends with it.")],
) -> None:
    """Say why a request for one of your resources was denied."""
    decoded = Iam(session).call("DecodeAuthorizationMessage", EncodedMessage=reference.strip().rpartition(" ")[2])
    denial = json.loads(decoded["DecodedMessage"])
    text = "Request {request_id} of {principal}\n{action} on {resource}\nDenied: {reason}."
    session.show(denial, text.format(**denial))


@command(app, "access simulate s3:GetObject photos/cat.jpg --user ann --context aws:SourceIp=192.0.2.7")
def simulate(
    session: Session,
    action: str,
    resource: Annotated[str, typer.Argument(help="BUCKET or BUCKET/KEY in the same account, or an ARN.")] = "*",
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    context: Annotated[list[str] | None, typer.Option(metavar="KEY=VALUE", help="A condition key.")] = None,
    tenant: Tenant = None,
) -> None:
    """Say whether a request would be allowed, and by which statement. The bucket's policy counts, ACLs do not."""
    iam = Iam(session, tenant)
    arn = resource if resource == "*" or resource.startswith("arn:") else S3_ARN + resource
    parameters = {"ActionNames.member.1": action, "ResourceArns.member.1": arn}
    for number, entry in enumerate(context or (), 1):
        key, _, value = entry.partition("=")
        member = f"ContextEntries.member.{number}"
        parameters |= {f"{member}.ContextKeyName": key, f"{member}.ContextKeyValues.member.1": value}
    source, policy = iam.entity(*holder_of(user, group, role))["Arn"], _bucket_policy(session, arn)
    response = iam.call("SimulatePrincipalPolicy", PolicySourceArn=source, ResourcePolicy=policy, **parameters)
    (result,) = response["EvaluationResults"]
    is_allowed = result["EvalDecision"] == "allowed"
    missing = [f"A policy tests {key}; give a value with --context." for key in result["MissingContextValues"]]
    session.show(result, f"{'Allowed' if is_allowed else 'Denied'}: {result['Reason']}.", *missing)
    if not is_allowed:
        raise typer.Exit(1)


def _bucket_policy(session: Session, arn: str) -> str | None:
    if not arn.startswith(S3_ARN):
        return None
    try:
        return str(session.client("s3").get_bucket_policy(Bucket=arn.removeprefix(S3_ARN).partition("/")[0])["Policy"])
    except ClientError as error:
        if error.response["Error"]["Code"] in ("NoSuchBucket", "NoSuchBucketPolicy"):
            return None
        raise
