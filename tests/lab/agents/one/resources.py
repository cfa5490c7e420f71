"""The base of drivers."""

import engine

Resource = engine.Resource
