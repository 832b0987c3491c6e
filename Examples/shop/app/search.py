"""One shard of the catalog. Each request is an id and a word, and its answer that id and the products with the word."""

import itertools
import os
import sys

COLORS = ["blue", "green", "red", "white", "yellow"]
THINGS = ["bowl", "cup", "kettle", "plate", "spoon"]

products = list(itertools.product(COLORS, THINGS))[int(os.environ["COTERIE_SHARD"])::int(os.environ["COTERIE_SHARDS"])]
for line in sys.stdin:
    request, _, word = line.rstrip("\n").partition(" ")
    print(request, " ".join("-".join(product) for product in products if word in product), flush=True)
