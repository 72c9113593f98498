package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// headline is a row of the summary. It combines the checks against peer in all scenarios that match pattern.
type headline struct{ workload, pattern, peer string }

var headlines = []headline{
	{"500 producers, 1,000 partitions", "applications/producers-500", "kafka"},
	{"500 producers, 1,000 partitions", "applications/producers-500", "floor"},
	{"50 consumer groups", "applications/groups-50", "kafka"},
	{"Small batches with three replicas", "applications/replicas-3", "kafka"},
	{"Produce, 64 KiB and 1 MB batches", "produce/batch-*", "kafka"},
	{"Consume from the page cache", "consume/plaintext", "kafka"},
	{"Consume with TLS", "consume/tls", "kafka"},
	{"First fetch of old cached data", "consume/old", "kafka"},
	{"Fetch of evicted data", "consume/evicted", "kafka"},
	{"End-to-end latency at 10,000/s", "latency/rate-10000", "kafka"},
	{"End-to-end latency at 1,000/s", "latency/rate-1000", "kafka"},
	{"Produce with three replicas", "cluster/throughput", "kafka"},
	{"Failover after `kill -9`", "cluster/failover/killed-leader", "kafka"},
	{"Failover and restart with 5,000 partitions", "cluster-partitions/5000", "baseline"},
	{"Consume from a follower", "followers/latency", ""},
	{"Failover of a cache with two million keys", "followers/cache-failover", ""},
	{"A quiet tenant beside one that saturates the node", "neighbour", "felix, alone"},
	{"Share group with 64 consumers", "share", "kafka"},
	{"Transactions, 1 and 16 producers", "transactions/*/producers-*", "kafka"},
	{"Transactions, 1 and 16 producers", "transactions/*/producers-*", "kafka-tuned"},
	{"Native fan-out over TCP, in batches", "native-fanout/tcp", "nats-tls"},
	{"Native latency over TCP", "native-latency/tcp", "nats-tls"},
	{"Native fan-out over QUIC, in batches", "native-fanout/quic", "nats-tls"},
	{"Durable publish to delivery", "native-durable/delivery", "jetstream"},
	{"Cache over TCP", "cache/tcp", "redis-tls*"},
	{"Start-up with no data", "startup/empty", "kafka"},
	{"Restart with 8 GB in 1,000 partitions", "storage/restart-8GB", "kafka"},
	{"Restart with 24 GB in 1,000 partitions", "storage/restart-24GB", ""},
	{"Read from tiered storage", "tiered/cold-read", ""},
	{"Produce while tiered storage uploads", "tiered/produce-latency", ""},
	{"Replace a disk with tiered storage", "tiered/replace-disk", ""},
	{"Idle memory", "footprint", "kafka"},
}

// products holds the display names of the peers that are other systems rather than reference points.
var products = map[string]string{
	"kafka": "Kafka", "nats": "NATS without TLS", "nats-tls": "NATS with TLS", "jetstream": "JetStream",
	"redis": "Redis without TLS", "redis-tls": "Redis with TLS", "redis-tls-pipelined": "pipelined Redis with TLS",
	"kafka-tuned": "Kafka with 1 ms retries",
}

func (r Results) summary(images []string) string {
	var b strings.Builder
	b.WriteString("\n| Workload | Compared with | Felix ÷ peer (target) | Targets met |\n|---|---|---|---|\n")
	var missing []string
	for _, h := range headlines {
		if row := h.row(r); row != "" {
			b.WriteString(row)
		} else {
			missing = append(missing, h.workload)
		}
	}
	fmt.Fprintf(&b, "\n**Bold** ratios miss their target. A range covers several scenarios.\n"+
		"† A client used more CPU time than its server, so the client limits throughput.\n"+
		"‡ The hypervisor withheld more than %d%% of the CPU time (steal time), which distorts latencies most.\n",
		MaxStealPercent)
	if len(missing) > 0 {
		fmt.Fprintf(&b, "\nNot measured yet: %s.\n", strings.Join(missing, "; "))
	}
	fmt.Fprintf(&b, "\n%s\n\n## Where Felix loses\n\n%s", strings.Join(images, "\n"), r.losses())
	return b.String()
}

// row returns a line of the summary table, or "" if there are no results.
func (h headline) row(r Results) string {
	var names, peers, notes []string
	var clientBound, noisy string
	byName := map[string][]Check{}
	met, targets := 0, 0
	for _, s := range r.matching(h.pattern) {
		if !s.Failed && len(h.checks(s)) == 0 { // the notes explain why there is no ratio
			notes = append(notes, s.Notes...)
		}
		for _, c := range h.checks(s) {
			if byName[c.Name] = append(byName[c.Name], c); len(byName[c.Name]) == 1 {
				names = append(names, c.Name)
			}
			peers = append(peers, displayName(strings.TrimSuffix(c.Peer, "-pipelined")))
			if c.hasTarget() {
				targets++
			}
			if c.hasTarget() && !c.missed() {
				met++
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
		names[i] = name + " " + ratios(byName[name])
	}
	outcome := "no target"
	if targets > 0 {
		outcome = fmt.Sprintf("%d of %d", met, targets)
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", h.workload+clientBound+noisy,
		strings.Join(slices.Compact(peers), "; "), strings.Join(append(names, notes...), ", "), outcome)
}

// checks returns the ratios of s that the row shows: those with a target, or all if none has one.
func (h headline) checks(s *Scenario) []Check {
	checks := slices.DeleteFunc(slices.Clone(s.Checks), func(c Check) bool { return c.Peer == "" || !h.includes(c.Peer) })
	if !slices.ContainsFunc(checks, Check.hasTarget) {
		return checks
	}
	return slices.DeleteFunc(checks, func(c Check) bool { return !c.hasTarget() })
}

// includes reports whether the row shows comparisons with peer. By default it shows all but those with other systems
// and other Felix binaries.
func (h headline) includes(peer string) bool {
	if prefix, ok := strings.CutSuffix(h.peer, "*"); ok {
		return strings.HasPrefix(peer, prefix)
	}
	return peer == h.peer || h.peer == "" && products[peer] == "" && !strings.HasPrefix(peer, "baseline")
}

// references holds the display names of the peers that are not other systems.
var references = map[string]string{
	"baseline": "an earlier build of Felix", "felix, alone": "the tenant alone", "felix, leader": "the leader",
	"felix, empty": "a cache with one key", "felix, 8 GB": "the restart with 8 GB",
	"felix, untiered": "an untiered topic", "felix, HTTP download": "a plain download",
	"floor": "a server that only appends requests to a file",
}

func displayName(peer string) string { return cmp.Or(products[peer], references[peer], peer) }

// ratios formats the range of the results of checks, and their targets.
func ratios(checks []Check) string {
	var got []float64
	var targets []string
	for _, c := range checks {
		got, targets = append(got, c.Got), append(targets, c.target())
	}
	text := strings.Join(slices.Compact([]string{number(slices.Min(got)), number(slices.Max(got))}), "–")
	if !checks[0].hasTarget() {
		return text
	}
	if slices.ContainsFunc(checks, Check.missed) {
		text = "**" + text + "**"
	}
	return fmt.Sprintf("%s (%s)", text, strings.Join(slices.Compact(targets), " or "))
}

// losses lists every measure in which another system did better than Felix, whether or not it has a target. If a
// scenario has several ratios for a measure, it shows the worst.
func (r Results) losses() string {
	var b strings.Builder
	for _, s := range r {
		var lost []string
		worst := slices.DeleteFunc(slices.Clone(s.Checks), func(c Check) bool {
			return products[c.Peer] == "" || !c.worseThan(1) || slices.ContainsFunc(s.Checks, func(other Check) bool {
				return other.Name == c.Name && other.Peer == c.Peer && other.worseThan(c.Got)
			})
		})
		for _, c := range worst {
			lost = append(lost, fmt.Sprintf("%s is %s times that of %s", c.Name, number(c.Got), products[c.Peer]))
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
