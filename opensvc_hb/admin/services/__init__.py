"""The commands about a service: `add`, `remove`, `move-data`, `mount`, `unmount` and `drill`.

`surroundings.py` finds what else the spare node lacks, and `admin/data/bystanders.py` what the stop of an
`add` takes along.
"""
