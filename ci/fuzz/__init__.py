"""A fuzzer that gives every parser of untrusted bytes a million inputs: `python -m ci.fuzz`, or `make fuzz`."""
