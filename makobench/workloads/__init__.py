"""The workloads, by the names that `makobench run` knows."""

from makobench.workloads.app import App
from makobench.workloads.bank import Script, Tpca, Transfer
from makobench.workloads.base import Workload
from makobench.workloads.key_value import Micro, ReadWrite, Ycsb
from makobench.workloads.tpcc.workload import Tpcc

WORKLOADS: dict[str, Workload] = {
    "tpcc": Tpcc(),
    "tpca": Tpca(),
    "rw": ReadWrite(),
    "micro": Micro(),
    "ycsb": Ycsb(),
    **{f"ycsb-{mix}": Ycsb(mix=mix) for mix in "abcdf"},
    "app": App(),
    "transfer": Transfer(),
    "script": Script(),
}
"""Each with its default options."""
