"""The Network Block Device protocol, fixed newstyle.

https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md defines all numbers, except those of its branches
extension-ext-header and extension-resize.
"""
