# A ScatterGather that stands as a service: a text search over the licenses that Debian ships. Each of eight shards indexes its
# part of the paragraphs once. A query goes to all shards, and the merge keeps the five best hits. The nodes need python3.
#
#   coterie apply -f cluster-configs/search.yaml --wait
#   echo 'patent infringement' | coterie scatter --to search
#
# From a pod: curl 'http://search/?q=patent+infringement'
apiVersion: coterie.internal/v1alpha1
kind: ScatterGather
metadata:
  name: search
spec:
  service:
    port: 80
    warmup: license
  index: 8
  parallel: 3
  deadline: 2s
  minSuccess: 0.5
  tagged: true
  env:
    DOCUMENTS: /usr/share/common-licenses
  leaf: exec python3 search.py
  merge: tr '\t' '\n' | sed '/^$/d' | LC_ALL=C sort -k1,1nr -k2,2 | head -n 5
  files:
    search.py: |
      import collections, math, os, pathlib, re, sys, zlib

      shard, shards = int(os.environ["COTERIE_SHARD"]), int(os.environ["COTERIE_SHARDS"])

      def words(text):
          return re.findall(r"\w+", text.lower())

      # For each word, its weight in each of this shard's paragraphs.
      index = collections.defaultdict(dict)
      for path in pathlib.Path(os.environ["DOCUMENTS"]).iterdir():
          if path.is_symlink() or not path.is_file():
              continue
          for number, text in enumerate(re.split(r"\n\s*\n", path.read_text(errors="replace")), 1):
              place = f"{path.name}:{number}"
              if zlib.crc32(place.encode()) % shards == shard:
                  paragraph = place, " ".join(text.split())[:70]
                  counts = collections.Counter(words(text))
                  for word, count in counts.items():
                      index[word][paragraph] = count / math.sqrt(len(counts))

      # A query is one line that begins with an id. Its answer is one line with that id, and with tabs between the hits.
      for line in sys.stdin.buffer:
          tag, _, query = line.decode(errors="replace").partition(" ")
          postings = [index.get(word, {}) for word in words(query)] or [{}]
          hits = [(round(sum(posting[paragraph] for posting in postings), 3), paragraph)
                  for paragraph in set(postings[0]).intersection(*postings)]
          best = sorted(hits, key=lambda hit: (-hit[0], hit[1]))[:5]
          print(tag, "\t".join(f"{score:.3f} {place} {text}" for score, (place, text) in best), flush=True)
