from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


def test_sequence() -> None:
    replay(
        Setup(seed=95, nodes=1, features=('versioning', 'uploads', 'exclusive_origins', 'foreign_writers', 'evicted_bodies', 'forgotten_registers', 'site_loss')),
        Step(1, 'alice', 's3:CreateBucket', Bucket='photos-2'),
        Step(2, 'root', 'operator:AttachExclusive', bucket='photos-2', url='s3://sites/6aadf5af/', mode='write_through', existing=[{'Key': 'a/b', 'Body': Content(0, 1000), 'part_starts': [0, 785, 800, 905, 930]}, {'Key': 'a/c', 'Body': Content(711, 100), 'part_starts': [0]}]),
        Step(3, 'root', 'operator:FlushExclusive', bucket='photos-2', finalizes=True, then='EvictCache'),
        Step(4, 'alice', 's3:GetObject', Bucket='photos-2', Key='a/c'),
        Step(5, 'alice', 's3:PutObject', Bucket='photos-2', Key='b', Body=Content(578, 5000)),
        Step(6, 'root', 'operator:FlushExclusive', bucket='photos-2', finalizes=True, then='EvictCache'),
        Step(7, 'root', 'operator:FlushExclusive', bucket='photos-2', finalizes=False, then='EvictCache'),
        Step(8, 'alice', 's3:HeadObject', Bucket='photos-2', Key='a/b'),
        Step(9, 'root', 'operator:FlushExclusive', bucket='photos-2', finalizes=True),
        Step(10, 'root', 'operator:FlushExclusive', bucket='photos-2', finalizes=True, then='EvictCache'),
        Step(11, 'alice', 's3:GetObject', Bucket='photos-2', Key='a/c', Range='bytes=94-100'),
        Step(12, 'root', 'operator:LoseSite', killed_after_s=1.691),
        Step(13, 'alice', 's3:GetObjectAttributes', Bucket='photos-2', Key='a/c', ObjectAttributes=['StorageClass', 'ETag', 'ObjectParts', 'ObjectSize'], PartNumberMarker=2),
        Step(14, 'alice', 's3:CreateBucket', Bucket='photos-2'),
        Step(15, 'alice', 's3:GetObject', Bucket='photos-2', Key='a/c', Range='bytes=44-'),
        Step(16, 'root', 'operator:WriteAtOrigin', Bucket='photos-2', Key='a/b', then='WarmCache', theirs={'Body': Content(2779420493, 1001), 'label_of': 'a/b', 'with_digests': False}, ours=[('GetObject', {'Range': 'bytes=1-1000'}), ('DeleteObject', {}), ('GetObject', {'Range': 'bytes=-1001'})], keeps_ours=False, blind={'Body': Content(0, 1000)}),
        Step(17, 'root', 'operator:LoseSite', loses_log=True, killed_after_s=3.532),
        Step(18, 'root', 'operator:LoseSite'),
        Step(19, 'alice', 's3:PutObject', Bucket='photos-2', Key='a/b', Body=Content(0, 931)),
    )
