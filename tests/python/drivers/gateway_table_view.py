"""Prints the contents of a table view: gateway_table_view.py URL TOPIC"""

import sys

from common import client, say

connected, contents = client(sys.argv[1]), {}
connected.create_table_view(sys.argv[2]).for_each(lambda key, value: contents.update({key: value.decode()}))
say(**contents)
connected.close()
