#!/usr/bin/env python3
"""check.py BINARY [interface|handover]: runs two checks of ../../46449f0/checker/check.py for release 0.6 (22b9844d).

  interface  BINARY still offers all of openapi.json, commands.txt and metrics.txt in this folder
  handover   a program keeps its open file in a mount while BINARY replaces the program in CHECK_RELEASE

The data directories of this release are in the folder above, and the tests in Go check them."""
import importlib.util
import os
import sys

sys.dont_write_bytecode = True

HERE = os.path.dirname(os.path.abspath(__file__))
spec = importlib.util.spec_from_file_location('checker', HERE + '/../../46449f0/checker/check.py')
checker = importlib.util.module_from_spec(spec)
spec.loader.exec_module(checker)
checker.HERE, checker.__file__ = HERE, __file__
if __name__ == '__main__':
    checker.main()
