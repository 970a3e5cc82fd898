compaction:
  commit: 9f752fdd
  machine: 2 cores, beside compilers
  command: make compaction
  table:
  - measurement | peak memory, MiB | processor time, s | read | written | folder, MiB
  - no compaction | 228 | 3.6 | 0 | 0 | 529
  - 1000 keys | 218 | 5.2 | 2.4 | 0.04 | 395
  - 100000 keys | 244 | 8.9 | 4.4 | 1.9 | 750
idle:
  commit: f8dd897e
  machine: 2 cores, 24 GiB, a disk with 186 µs and 857 MB/s
  command: make bench WHAT=idle
  table:
  - measurement | result
  - memory of a broker, MiB | 114
  - processor time of a broker, % of a core | 2
kafka-tools:
  commit: 27b01fcc
  machine: 2 cores, 24 GiB, a disk with 511 µs and 232 MB/s, beside light other work
  command: make bench WHAT=kafka-tools ROUNDS=3 SCALE=0.3
  table:
  - measurement | Weir | Kafka 4.3.1 | median of ratios
  - produce 100 B, records/s | 148,898 | 137,337 | 1.42 (1.01 to 2.85)
  - produce 1 KiB, records/s | 15,740 | 22,361 | 0.67 (0.40 to 1.41)
  - consume 100 B, records/s | 974,660 | 1,034,774 | 0.94 (0.47 to 1.03)
  - consume 1 KiB, records/s | 111,507 | 213,902 | 0.66 (0.39 to 0.72)
  - raw produce 100 B, records/s | 533,259 | 189,381 | 2.82 (2.51 to 3.16)
  - raw produce 1 KiB, records/s | 42,571 | 32,608 | 1.36 (1.23 to 1.85)
  - raw consume 100 B, records/s | 4,189,157 | 4,070,746 | 1.10 (0.93 to 1.11)
  - raw consume 1 KiB, records/s | 462,236 | 331,247 | 1.06 (0.97 to 2.51)
  - pause after a leader's kill, median ms | 193 | 10,135 |
  - pause after a leader's kill, worst ms | 373 | 10,135 |
kills:
  commit: 27b01fcc
  machine: 2 cores, 24 GiB, beside light other work
  command: make bench WHAT=kills
  table:
  - measurement | result
  - longest pause after a kill, median | 246 ms
  - longest pause after a kill, worst | 1281 ms
rocketmq-client:
  commit: 19fe2be7
  machine: 2 cores
  command: make bench WHAT=rocketmq-client ROUNDS=3
  table:
  - measurement | Weir | RocketMQ
  - messages/s | 3,588 | 8,721
weir:
  commit: 27b01fcc
  machine: 2 cores, 24 GiB, a disk with 399 µs and 214 MB/s, beside light other work
  command: make bench WHAT=weir ROUNDS=3 SCALE=0.25
  table:
  - measurement | Weir
  - publish 100 B to three brokers, records/s | 419,456 (417,089 to 488,410)
  - publish 1 KiB to three brokers, records/s | 23,918 (23,888 to 45,152)
  - three brokers acknowledge one record, p50 µs | 1,583 (1,457 to 1,987)
  - the same without a sync, p50 µs | 454 (445 to 466)
  - 10,000 records of 1 KiB a second, p99 µs | 121,407 (71,551 to 134,527)
  - the same while a lost disk is rebuilt, p99 µs | 525,311 (283,903 to 604,159)
  - peak memory of a server, MiB | 525 (491 to 584)
  - memory of an idle broker, MiB | 37 (35 to 37)
  - publish 100 B to one broker, records/s | 903,324 (603,051 to 1,247,910)
  - publish 1 KiB to one broker, records/s | 104,806 (62,999 to 140,478)
  - read 100 B from one broker, records/s | 3,856,878 (2,860,118 to 5,106,754)
  - read 1 KiB from one broker, records/s | 527,088 (452,112 to 629,897)
  - publishing beside a reader of a backlog, % of alone | 87 (62 to 110)
  - one broker delivers one record without a sync, p50 µs | 218 (201 to 239)
  - the same over a Unix socket, p50 µs | 164 (141 to 182)
  - the same within a process, p50 µs | 58 (55 to 70)
