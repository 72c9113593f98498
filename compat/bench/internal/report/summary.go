package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// headline is a row of the summary. It combines the ratios against peer in all scenarios that match pattern.
type headline struct{ workload, pattern, peer string }

// defaultHeadlines open the summary. Felix has its default settings in them.
var defaultHeadlines = []headline{
	{"1.3 MB/s to 50 partitions", "disk/partitions-50", "kafka"},
	{"1.3 MB/s to 1,000 partitions", "disk/partitions-1000", "kafka"},
	{"100 MB/s to 1,000 partitions", "disk/partitions-1000-heavy", "kafka"},
	{"Transactions over 50 partitions, 1 producer", "transactions/nodes-1/producers-1", "kafka-tuned"},
	{"Transactions over 50 partitions, 16 producers", "transactions/nodes-1/producers-16", "kafka-tuned"},
	{"500 producers, 1,000 partitions", "applications/producers-500", "kafka"},
	{"50 consumer groups", "applications/groups-50", "kafka"},
	{"Small batches with three replicas", "applications/replicas-3", "kafka"},
	{"Large batches with three replicas", "cluster/throughput", "kafka"},
	{"Failover after `kill -9`", "cluster/failover/killed-leader", "kafka"},
	{"Restart with 8 GB in 1,000 partitions", "storage/restart-8GB", "kafka"},
}

var otherHeadlines = []headline{
	{"500 producers, 1,000 partitions", "applications/producers-500", "floor"},
	{"Produce, 64 KiB and 1 MB batches", "produce/batch-*", "kafka"},
	{"Produce gzip, 16 KiB and 1 MB batches", "compressed/gzip", "kafka"},
	{"Produce snappy, 16 KiB and 1 MB batches", "compressed/snappy", "kafka"},
	{"Produce lz4, 16 KiB and 1 MB batches", "compressed/lz4", "kafka"},
	{"Produce zstd, 16 KiB and 1 MB batches", "compressed/zstd", "kafka"},
	{"Consume from the page cache", "consume/plaintext", "kafka"},
	{"Consume with TLS", "consume/tls", "kafka"},
	{"First fetch of old cached data", "consume/old", "kafka"},
	{"Fetch of evicted data", "consume/evicted", "kafka"},
	{"End-to-end latency at 10,000/s", "latency/rate-10000", "kafka"},
	{"End-to-end latency at 1,000/s", "latency/rate-1000", "kafka"},
	{"Failover and restart with 5,000 partitions", "cluster-partitions/5000/controller-leader", ""},
	{"An idle cluster of three nodes", "cluster-idle", ""},
	{"Produce to a topic that validates schema IDs", "schemas", ""},
	{"Consume from a follower", "followers/latency", ""},
	{"Failover of a cache with two million keys", "followers/cache-failover", ""},
	{"A quiet tenant beside one that saturates the node", "neighbour", "felix, alone"},
	{"Share group with 64 consumers", "share", "kafka"},
	{"1.3 MB/s to 1,000 partitions, synced before the acknowledgement", "disk/partitions-1000-on-commit", "kafka"},
	{"Transactions, 1 and 16 producers", "transactions/*/producers-*", "kafka"},
	{"Native fan-out over TCP, in batches", "native-fanout/tcp", "nats-tls"},
	{"Native latency over TCP", "native-latency/tcp", "nats-tls"},
	{"Native fan-out over QUIC, in batches", "native-fanout/quic", "nats-tls"},
	{"Durable publish to delivery", "native-durable/delivery", "jetstream"},
	{"Cache over TCP, 1 and 50 callers", "cache/tcp", "redis-tls"},
	{"Cache over TCP, 50 and 800 callers", "cache/tcp", "redis-tls-pipelined"},
	{"Cache puts and gets of 100 KB", "cache/100KB", "redis-tls"},
	{"Memory of a cache key", "cache/memory", "redis-tls-pipelined"},
	{"Cache reads over HTTP", "http/cache-read", ""},
	{"Cache reads over HTTP", "http/cache-read-floor", ""},
	{"Single records over HTTP", "http/produce", ""},
	{"Jobs over HTTP", "http/job", ""},
	{"Single, batched and FIFO jobs over SQS", "sqs", "elasticmq"},
	{"Single, batched and FIFO jobs over SQS", "sqs", ""},
	{"Single jobs from batches of 10,000", "jobs/batch-size", ""},
	{"Jobs on 256 partitions", "jobs/partitions", ""},
	{"Writes of JSON by a schema, 36 values", "http-json/write", ""},
	{"Writes of JSON by a schema, 4 values", "http-json/write-text", ""},
	{"Reads of JSON by a schema", "http-json/read", ""},
	{"Jobs as JSON by a schema", "http-json/claim", ""},
	{"Writes with IDs over HTTP", "ids/http", "felix, without IDs"},
	{"Writes with IDs from Go", "ids/jetstream", "jetstream"},
	{"100,000 simultaneous ticks of schedules", "schedules/simultaneous", ""},
	{"Lateness of 1,000 ticks per second, on one node", "schedules/lateness/nodes-1", ""},
	{"Lateness of 1,000 ticks per second, on three nodes", "schedules/lateness/nodes-3", ""},
	{"An idle node with 100,000 schedules", "schedules/waiting", ""},
	{"Setting schedules over HTTP", "schedules/set", ""},
	{"First start of a Kafka Streams application", "streams/first-start", "kafka"},
	{"Recovery of a Kafka Streams application", "streams/recovery", "kafka"},
	{"Restart of a Kafka Streams instance with 1 GB of state", "streams/restart-1GB", "kafka"},
	{"Start-up with no data", "startup/empty", "kafka"},
	{"Restart with 24 GB in 1,000 partitions", "storage/restart-24GB", ""},
	{"A compacted topic at 40 MB/s", "storage/compaction", "kafka"},
	{"Read from tiered storage", "tiered/cold-read", ""},
	{"Produce while tiered storage uploads", "tiered/produce-latency", ""},
	{"Replace a disk with tiered storage", "tiered/replace-disk", ""},
	{"Idle memory", "footprint", "kafka"},
}

// products holds the display names of the peers that are other systems rather than reference points.
var products = map[string]string{
	"kafka": "Kafka", "nats": "NATS without TLS", "nats-tls": "NATS with TLS", "jetstream": "JetStream",
	"redis": "Redis without TLS", "redis-tls": "Redis with TLS", "redis-tls-pipelined": "pipelined Redis with TLS",
	"kafka-tuned": "Kafka with 1 ms retries", "elasticmq": "ElasticMQ in memory",
}

func (r Results) summary(images []string) string {
	var b strings.Builder
	run := r.mainRun()
	fmt.Fprintf(&b, "\nThe results are from commit %s, on %s, unless a row names another commit.\n",
		describeBuild(run), run.Started.UTC().Format("2 January 2006"))
	var missing []string
	writeRows := func(headlines []headline, lastCell func(headline) string) {
		for _, h := range headlines {
			if row := h.row(r, run.Commit); row != "" {
				b.WriteString(row + lastCell(h) + "\n")
			} else {
				missing = append(missing, h.workload)
			}
		}
	}
	b.WriteString("\n## Default settings\n\n| Workload | Compared with | Felix ÷ peer | Disk requests a second |\n" +
		"|---|---|---|---|\n")
	writeRows(defaultHeadlines, func(h headline) string { return " " + h.diskRequests(r) + " |" })
	b.WriteString("\n## Other workloads\n\n| Workload | Compared with | Felix ÷ peer |\n|---|---|---|\n")
	writeRows(otherHeadlines, func(headline) string { return "" })
	fmt.Fprintf(&b, "\nA range covers several scenarios.\n"+
		"† A client used more CPU time than its server, so the client limits throughput.\n"+
		"‡ The hypervisor withheld more than %d%% of the CPU time (steal time), which distorts latencies most.\n",
		MaxStealPercent)
	if len(missing) > 0 {
		fmt.Fprintf(&b, "\nNot measured yet: %s.\n", strings.Join(slices.Compact(missing), "; "))
	}
	fmt.Fprintf(&b, "\n%s\n\n## Where Felix loses\n\n%s", strings.Join(images, "\n"), r.losses())
	return b.String()
}

// mainRun returns a run of the commit that has the most results.
func (r Results) mainRun() (run Run) {
	counts := map[string]int{}
	for _, s := range r {
		if counts[s.Run.Commit]++; counts[s.Run.Commit] > counts[run.Commit] {
			run = s.Run
		}
	}
	return run
}

func describeBuild(run Run) string {
	if run.Build == "make build" {
		return run.Commit + " without profile-guided optimisation"
	}
	return run.Commit
}

// row returns a line of the summary table, or "" if there are no results. It names any commit other than mainCommit.
func (h headline) row(r Results, mainCommit string) string {
	var names, peers, notes, builds []string
	var clientBound, noisy string
	values := map[string][]float64{}
	for _, s := range r.matching(h.pattern) {
		ratios := slices.DeleteFunc(slices.Clone(s.Ratios), func(c Ratio) bool { return !h.includes(c.Peer) })
		if !s.Failed && len(ratios) == 0 { // the notes explain why there is no ratio
			notes = append(notes, s.Notes...)
		}
		for _, c := range ratios {
			if values[c.Name] = append(values[c.Name], c.Value); len(values[c.Name]) == 1 {
				names = append(names, c.Name)
			}
			peers = append(peers, displayName(c.Peer))
			if s.Run.Commit != mainCommit {
				builds = append(builds, " (commit "+describeBuild(s.Run)+")")
			}
			if s.ClientBound(c.Server) || s.ClientBound(c.Peer) {
				clientBound = " †"
			}
			if s.StealPercent > MaxStealPercent {
				noisy = " ‡"
			}
		}
	}
	if len(names)+len(notes) == 0 {
		return ""
	}
	for i, name := range names {
		lowAndHigh := []string{number(slices.Min(values[name])), number(slices.Max(values[name]))}
		names[i] = name + " " + strings.Join(slices.Compact(lowAndHigh), "–")
	}
	return fmt.Sprintf("| %s | %s | %s |", h.workload+clientBound+noisy+strings.Join(slices.Compact(builds), ""),
		strings.Join(slices.Compact(peers), "; "), strings.Join(append(names, notes...), ", "))
}

// diskRequests returns the rates of disk requests of Felix and its peer, or "" if the scenario does not count them.
func (h headline) diskRequests(r Results) string {
	for _, s := range r.matching(h.pattern) {
		if s.Has("felix", DiskRequests) && s.Has(h.peer, DiskRequests) {
			return number(s.Median("felix", DiskRequests)) + " against " + number(s.Median(h.peer, DiskRequests))
		}
	}
	return ""
}

// includes reports whether the row shows comparisons with peer. By default it shows all but those with other systems
// and other Felix binaries.
func (h headline) includes(peer string) bool {
	return peer == h.peer || h.peer == "" && products[peer] == "" && !strings.HasPrefix(peer, "baseline")
}

// references holds the display names of the peers that are not other systems.
var references = map[string]string{
	"felix, native": "the native protocol", "felix, HTTP": "the HTTP API",
	"felix, alone": "the tenant alone", "felix, leader": "the leader",
	"felix, empty": "a cache with one key", "felix, 8 GB": "the restart with 8 GB",
	"felix, untiered": "an untiered topic", "felix, HTTP download": "a plain download",
	"felix, single publishes": "pipelined single publishes", "felix, single records": "writes of single records",
	"felix, without IDs": "writes without IDs", "felix, not validated": "a topic that does not",
	"felix, gzip batches of 50": "batches of 50", "felix, 1 partition": "one partition", "felix, raw": "raw bytes",
	"floor": "a minimal server in Go",
}

func displayName(peer string) string { return cmp.Or(products[peer], references[peer], peer) }

// losses lists every measure in which another system did better than Felix. If a scenario has several ratios for a
// measure, it shows the worst.
func (r Results) losses() string {
	var b strings.Builder
	for _, s := range r {
		var lost []string
		worst := slices.DeleteFunc(slices.Clone(s.Ratios), func(c Ratio) bool {
			return products[c.Peer] == "" || !c.worseThan(1) || slices.ContainsFunc(s.Ratios, func(other Ratio) bool {
				return other.Name == c.Name && other.Peer == c.Peer && other.worseThan(c.Value)
			})
		})
		for _, c := range worst {
			lost = append(lost, fmt.Sprintf("%s is %s times that of %s", c.Name, number(c.Value), products[c.Peer]))
		}
		if len(lost) > 0 {
			anchor := strings.ToLower(strings.ReplaceAll(s.ID(), "/", ""))
			fmt.Fprintf(&b, "- [%s](../compat/bench/RESULTS.md#%s): %s.\n",
				s.ID(), anchor, strings.Join(slices.Compact(lost), "; "))
		}
	}
	if b.Len() == 0 {
		return "No stored result favours another system.\n"
	}
	return b.String()
}
