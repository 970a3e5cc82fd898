backup:
  commit: c14e91da
  machine: 2 cores, 24 GiB, a disk with 267 µs and 301 MB/s
  command: make bench WHAT=backup ROUNDS=3 SCALE=0.5
  table:
  - measurement | Weir
  - backup of 100 B, records/s | 3,191,532 (2,884,725 to 4,630,721)
  - backup of 100 B, % of bench consume | 89.3 (87.4 to 134)
  - backup of 100 B, peak memory, MiB | 63.4 (63.2 to 65.0)
  - restore of 100 B, records/s | 529,896 (454,989 to 553,685)
  - restore of 100 B, % of bench produce | 137 (90.0 to 147)
  - restore of 100 B, peak memory, MiB | 66.5 (61.9 to 67.9)
  - backup of 1 KiB, records/s | 423,666 (367,219 to 494,540)
  - backup of 1 KiB, % of bench consume | 98.1 (91.6 to 141)
  - backup of 1 KiB, peak memory, MiB | 62.1 (59.5 to 62.9)
  - restore of 1 KiB, records/s | 49,697 (41,344 to 54,233)
  - restore of 1 KiB, % of bench produce | 104 (94.6 to 124)
  - restore of 1 KiB, peak memory, MiB | 61.7 (59.8 to 62.1)
compaction:
  commit: 9f752fdd
  machine: 2 cores, beside compilers
  command: make compaction
  table:
  - measurement | peak memory, MiB | processor time, s | read | written | folder, MiB
  - no compaction | 228 | 3.6 | 0 | 0 | 529
  - 1000 keys | 218 | 5.2 | 2.4 | 0.04 | 395
  - 100000 keys | 244 | 8.9 | 4.4 | 1.9 | 750
console:
  commit: c14e91da
  machine: 2 cores, 24 GiB, a disk with 249 µs and 335 MB/s
  command: make bench WHAT=console ROUNDS=3
  table:
  - measurement | result
  - slowest overview, ms | 20.5
  - slowest list, ms | 34.4
  - slowest page of a topic or a subscription, ms | 142
  - peak memory of the console, MiB | 162
disk:
  commit: ''
  machine: ''
  command: ''
  table: []
idle:
  commit: f8dd897e
  machine: 2 cores, 24 GiB, a disk with 186 µs and 857 MB/s
  command: make bench WHAT=idle
  table:
  - measurement | result
  - memory of a broker, MiB | 114
  - processor time of a broker, % of a core | 2
kafka-tools:
  commit: 86c5534e
  machine: 2 cores, 24 GiB, a disk with 295 µs and 257 MB/s
  command: make bench WHAT=kafka-tools ROUNDS=3 SCALE=0.3
  table:
  - measurement | Weir | Kafka 4.3.1 | median of ratios
  - produce 100 B, records/s | 220,264 | 154,575 | 1.87 (1.00 to 2.17)
  - produce 1 KiB, records/s | 35,469 | 44,392 | 0.86 (0.80 to 1.02)
  - consume 100 B, records/s | 989,184 | 1,433,204 | 0.69 (0.64 to 0.78)
  - consume 1 KiB, records/s | 150,521 | 240,388 | 0.65 (0.45 to 0.79)
  - raw produce 100 B, records/s | 645,094 | 270,518 | 2.43 (2.34 to 2.52)
  - raw produce 1 KiB, records/s | 62,872 | 65,602 | 0.89 (0.85 to 2.10)
  - raw consume 100 B, records/s | 4,601,427 | 4,390,105 | 1.05 (0.74 to 1.21)
  - raw consume 1 KiB, records/s | 591,487 | 408,644 | 1.27 (0.77 to 1.45)
  - produce 100 B, brokers' µs for a record
  - produce 1 KiB, brokers' µs for a record
  - consume 100 B, brokers' µs for a record
  - consume 1 KiB, brokers' µs for a record
  - raw produce 100 B, brokers' µs for a record
  - raw produce 1 KiB, brokers' µs for a record
  - raw consume 100 B, brokers' µs for a record
  - raw consume 1 KiB, brokers' µs for a record
  - pause after a leader's kill, median ms | 130 | 8,459 |
  - pause after a leader's kill, worst ms | 176 | 8,459 |
kills:
  commit: 86c7aa73
  machine: 2 cores, 24 GiB, a disk with 535 µs and 273 MB/s
  command: make bench WHAT=kills
  table:
  - measurement | result
  - longest pause after a kill, median | 226 ms
  - longest pause after a kill, worst | 408 ms
nats:
  commit: ''
  machine: ''
  command: ''
  table: []
rocketmq-client:
  commit: 19fe2be7
  machine: 2 cores
  command: make bench WHAT=rocketmq-client ROUNDS=3
  table:
  - measurement | Weir | RocketMQ
  - messages/s | 3,588 | 8,721
scale:
  commit: ''
  machine: ''
  command: ''
  table: []
topics:
  commit: c14e91da
  machine: 2 cores, 24 GiB, a disk with 326 µs and 263 MB/s
  command: make bench WHAT=topics ROUNDS=3
  table:
  - measurement | result
  - slowest scrape of a broker, ms | 336
  - series of a broker | 28,938
weir:
  commit: 86c5534e
  machine: 2 cores, 24 GiB, a disk with 289 µs and 327 MB/s
  command: make bench WHAT=weir ROUNDS=3 SCALE=0.25
  table:
  - measurement | Weir
  - publish 100 B to three brokers, records/s | 557,115 (532,465 to 621,010)
  - publish 1 KiB to three brokers, records/s | 39,360 (30,000 to 71,378)
  - three brokers acknowledge one record, p50 µs | 888 (834 to 937)
  - the same without a sync, p50 µs | 348 (341 to 420)
  - 10,000 records of 1 KiB a second, p99 µs | 55,871 (14,391 to 66,751)
  - the same while a lost disk is rebuilt, p99 µs | 123,135 (113,151 to 187,391)
  - peak memory of a server, MiB | 527 (507 to 529)
  - memory of an idle broker, MiB | 38.0 (38.0 to 38.0)
  - publish 100 B to one broker, records/s | 1,183,311 (1,120,343 to 1,314,414)
  - publish 1 KiB to one broker, records/s | 131,283 (126,616 to 133,269)
  - read 100 B from one broker, records/s | 4,321,246 (4,303,046 to 4,378,646)
  - read 1 KiB from one broker, records/s | 700,198 (665,283 to 733,663)
  - publishing beside a reader of a backlog, % of alone | 79.3 (56.0 to 108)
  - one broker delivers one record without a sync, p50 µs | 187 (171 to 194)
  - the same over a Unix socket, p50 µs | 148 (144 to 170)
  - the same within a process, p50 µs | 34.3 (25.2 to 41.5)
