---- MODULE TLAPS ----
\* Stands in for the proof system's module: the names that proofs cite, which TLC never evaluates.
\* A library that has the module takes precedence.
SMT == TRUE
Z3 == TRUE
CVC3 == TRUE
CVC4 == TRUE
Yices == TRUE
veriT == TRUE
Spass == TRUE
Zipper == TRUE
LS4 == TRUE
PTL == TRUE
Zenon == TRUE
SlowZenon == TRUE
SlowerZenon == TRUE
VerySlowZenon == TRUE
SlowestZenon == TRUE
Isa == TRUE
Auto == TRUE
Force == TRUE
Blast == TRUE
SimplifyAndSolve == TRUE
Simplification == TRUE
AutoBlast == TRUE
SimpleArithmetic == TRUE
AllProvers == TRUE
AllSMT == TRUE
AllIsa == TRUE
IsaWithSetExtensionality == TRUE
SetExtensionality == TRUE
NoSetContainsEverything == TRUE
ExpandENABLED == TRUE
ExpandCdot == TRUE
AutoUSE == TRUE
Lambdify == TRUE
ENABLEDaxioms == TRUE
ENABLEDrewrites == TRUE
ENABLEDrules == TRUE
LevelComparison == TRUE
SMTT(seconds) == TRUE
Z3T(seconds) == TRUE
CVC3T(seconds) == TRUE
CVC4T(seconds) == TRUE
YicesT(seconds) == TRUE
veriTT(seconds) == TRUE
SpassT(seconds) == TRUE
ZipperT(seconds) == TRUE
LS4T(seconds) == TRUE
ZenonT(seconds) == TRUE
IsaT(seconds) == TRUE
AllProversT(seconds) == TRUE
AllSMTT(seconds) == TRUE
AllIsaT(seconds) == TRUE
IsaM(method) == TRUE
IsaMT(method, seconds) == TRUE
====
