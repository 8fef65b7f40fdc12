"""From spec to code: the server's code is driven through behaviours that TLC generates.

`walks` generates them, `run` compares the states after each step, and `adapter` runs services one register operation at
a time. Each other module is the adapter of the spec of its name. spec/README.md says what each leaves out.
"""
