"""The base of drivers, and their errors."""

import engine as ex

Resource = ex.Resource
