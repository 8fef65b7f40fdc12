"""The execution of `operator:` steps, which call the procedures of `Operator` and check the results.

The preconditions and predicted effects of these steps are in `model/rules`.
"""
