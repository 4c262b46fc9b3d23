"""Enumerates and runs the cases about procedures and clocks."""

from __future__ import annotations

from contextlib import ExitStack
from itertools import islice, product

from sim.explorer.cases import WHOLE
from sim.explorer.exploration import preload
from sim.explorer.forks import ChildFailed, Template
from sim.explorer.operating.aftermath import Aftermath
from sim.explorer.operating.application import Application
from sim.explorer.operating.clocks import ONSETS, ROLES, SKEWS_MS, WrongClock
from sim.explorer.operating.procedures import PROCEDURES
from sim.explorer.operating.site import Site

SUITES = "procedures", "clocks", "restarts"


def parse_case(name):
    fields = name.split("/")
    if fields[0] not in (*PROCEDURES, *ROLES):
        raise ValueError(name)
    return (Aftermath if fields[0] in PROCEDURES else WrongClock)(*fields)


def report(case, findings):
    lines = [f"{check}: {detail}" for check, detail in findings.items()]
    return "\n".join([*lines, f'    make explore-operating ARGS="--trace {"/".join(case)}"'])


class Explorer(ExitStack):
    """Keeps a prepared site of each kind."""

    def __init__(self):
        super().__init__()
        preload()
        self._sites = {}

    def cases(self, suite, share=WHOLE):
        if suite == "clocks":
            cases = map(WrongClock._make, product(ROLES, SKEWS_MS, ONSETS))
        elif suite == "procedures":
            cases = map(Aftermath, PROCEDURES)
        else:
            trials = [Aftermath(name, "anyone") for name in PROCEDURES]
            cases = (case for one in trials for case in self._site(one).call(_interruptions, one))
        return islice(cases, share.number % share.parts, None, share.parts)

    def findings(self, case, is_traced=False):
        try:
            return self._site(case).call(_run, case, is_traced)
        except ChildFailed as error:
            return {"the case": str(error)[-600:]}

    def _site(self, case):
        if case.site not in self._sites:
            self._sites[case.site] = Template(Site, *case.site)
            self.callback(self._sites[case.site].close)
        return self._sites[case.site]


def _started(site):
    application = Application(site)
    site.run(application.start())
    return application


def _interruptions(site, case):
    return site.run(case.interruptions(site, _started(site)))


def _run(site, case, is_traced):
    application = _started(site)
    site.fabric.is_traced = is_traced
    site.run(case.run(site, application))
    return application.findings
