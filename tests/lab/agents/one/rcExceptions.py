"""Exceptions, as drivers of agents 1.5 to 1.8 raise them. The early ones know no excEndAction."""

import engine
from rcGlobalEnv import EARLY

excError = engine.Error

if not EARLY:

    class excEndAction(Exception):
        pass
