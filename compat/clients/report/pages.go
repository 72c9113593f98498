package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/compat/harness"
)

// descriptions maps the name of each test case to its description in the documentation.
var descriptions = map[string]string{
	"metadata":           "Metadata lists brokers, topics, leaders and ISRs",
	"topics":             "List and create topics with default settings",
	"kcat-pipe":          "Pipe three lines into kcat with acks=all and read them back",
	"codecs":             "Batches are stored with the producer's compression codec",
	"snappy-framing":     "Consume both raw and xerial-framed snappy",
	"record-fields":      "Keys, timestamps, repeated headers, and null and empty values are preserved",
	"acks-zero":          "1,000 records produced with acks=0 are stored in order",
	"batch-split":        "The producer splits and resends a batch larger than max.message.bytes",
	"bulk-produce":       "A million records produced with default settings are stored once and in order",
	"log-append-time":    "Consumers of a LogAppendTime topic see the server's timestamps",
	"long-poll":          "A waiting consumer receives a new record immediately",
	"fetch-sessions":     "Incremental fetch sessions over three partitions work without errors",
	"timestamp-lookup":   "Look up offsets by timestamps before, between and after the records",
	"restart":            "Consumers see no lost or duplicate records across a server restart",
	"failover":           "Consume in a group while one of three nodes is killed, then read to the end and produce",
	"seek":               "Assign a partition, seek, and query start, end and timestamp offsets",
	"compaction":         "Consume to the end of a topic with empty batches and offset gaps",
	"group-mixed":        "All clients share one group, and each record reaches exactly one member",
	"group-resume":       "Resume from committed offsets after the client and server restart",
	"group-static":       "A static member restarts without a rebalance",
	"group-cooperative":  "Cooperative-sticky rebalances revoke only the partitions that move",
	"group-rebalance":    "Partitions are reassigned after one member crashes and another leaves",
	"group-reset":        "Set the offsets of an empty group and consume from them",
	"group-tool":         "kafka-consumer-groups lists, describes and deletes groups, and resets and deletes offsets",
	"admin":              "Alter configs, delete topics and manage groups; Java also covers partitions, records, log directories and producers",
	"idempotent":         "The idempotent producer writes consecutive sequence numbers and no duplicates",
	"quotas":             "Client quotas set with kafka-configs are enforced, survive a restart and can be removed",
	"auth-plain":         "Produce and consume over TLS with PLAIN, authorized by ACLs",
	"auth-scram-sha-256": "Produce and consume over TLS with SCRAM-SHA-256, authorized by ACLs",
	"auth-scram-sha-512": "Produce and consume over TLS with SCRAM-SHA-512, authorized by ACLs",
	"auth-oauthbearer":   "Produce and consume over TLS with OAUTHBEARER, authorized by ACLs",
	"auth-certificate":   "Produce and consume over TLS with a client certificate, authorized by ACLs",
	"auth-renewal":       "Reauthenticate on an open connection (KIP-368)",
	"security-tools":     "kafka-acls adds, lists and removes ACLs, and kafka-configs manages SCRAM credentials",
	"tools":              "kafka-topics, -configs, -get-offsets, -console-producer, -console-consumer, -producer-perf-test, -verifiable-producer, -log-dirs",
	"transactions":       "Commit and abort records and offsets, and read with read_committed; kafka-transactions",
}

// caseNames returns the sorted names of all test cases.
func caseNames() []string {
	return slices.Sorted(maps.Keys(descriptions))
}

// serverName returns the display name of the server. Kafka's broker has the version of the tools in the same run.
func (r *Results) serverName() string {
	if r.Peer == harness.Kafka {
		return "Apache Kafka " + strings.TrimPrefix(r.Versions[Tools], "kafka-tools ")
	}
	return "Felix"
}

// clients returns the sorted names of the tested clients, followed by Tools.
func (r *Results) clients() []string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Versions)), func(name string) bool { return name == Tools })
	return append(names, Tools)
}

// Page renders compat/clients/RESULTS.md.
func Page(all []*Results) string {
	var b strings.Builder
	b.WriteString(pageIntro)
	last := all[len(all)-1]
	for _, name := range last.clients() {
		fmt.Fprintf(&b, "| %s | %s |\n", name, last.Versions[name])
	}
	b.WriteString(casesIntro)
	for _, r := range all {
		r.writeCases(&b)
	}
	b.WriteString(matrixIntro)
	for _, r := range all {
		r.writeMatrix(&b)
	}
	return b.String()
}

// Introductions to the sections of the page.
const (
	pageIntro = `# Kafka clients

These clients are tested against Felix and, for comparison, against Apache Kafka.

This page is generated. To update it, run:

    CLIENTS_DOCS=1 make compat PEER=felix
    CLIENTS_DOCS=1 make compat PEER=kafka
    make generate

## Clients

| client | version |
|---|---|
`
	casesIntro = `
## Test results

A dash means that the case does not apply to the client. A number in parentheses refers to a note below the table, which
explains why the library cannot run all or part of the case.
`
	matrixIntro = `
## Interoperability

Each row is a producer and each column is a consumer. A cell counts the compression codecs (none, gzip, snappy, lz4 and
zstd) for which the consumer read every record intact. The test compares offsets, timestamps, keys, values and headers,
and distinguishes null from empty.
`
)

// writeCases writes the table of test results for one server, with its footnotes.
func (r *Results) writeCases(b *strings.Builder) {
	clients := r.clients()
	fmt.Fprintf(b, "\n### %s, %s\n\n| case | description | %s |\n|---|---|%s\n", r.serverName(), r.Date, strings.Join(clients, " | "), strings.Repeat("---|", len(clients)))
	var notes []string
	for _, n := range caseNames() {
		fmt.Fprintf(b, "| %s | %s |", n, descriptions[n])
		for _, c := range clients {
			cell := r.cell(n, c)
			if reason := r.Limitations[n][c]; reason != "" {
				notes = append(notes, fmt.Sprintf("%d. Case %s, %s: %s.", len(notes)+1, n, c, reason))
				cell = strings.TrimPrefix(fmt.Sprintf("%s (%d)", cell, len(notes)), "- ")
			}
			fmt.Fprintf(b, " %s |", cell)
		}
		b.WriteByte('\n')
	}
	if len(notes) > 0 {
		fmt.Fprintf(b, "\n%s\n", strings.Join(notes, "\n"))
	}
}

// cell returns the table cell for a case and client.
func (r *Results) cell(caseName, client string) string {
	passed, ran := r.Cases[caseName][client]
	switch {
	case r.Cases[caseName] == nil:
		return "**no result**"
	case !ran:
		return "-"
	case passed:
		return "ok"
	}
	return "**fails**"
}

// writeMatrix writes the producer-by-consumer table for one server.
func (r *Results) writeMatrix(b *strings.Builder) {
	clients := slices.DeleteFunc(r.clients(), func(name string) bool { return name == Tools })
	fmt.Fprintf(b, "\n### %s\n\n| producer | %s |\n|---|%s\n", r.serverName(), strings.Join(clients, " | "), strings.Repeat("---|", len(clients)))
	for _, w := range clients {
		fmt.Fprintf(b, "| %s |", w)
		for _, reader := range clients {
			fmt.Fprintf(b, " %d of 5 |", r.Matrix[w][reader])
		}
		b.WriteByte('\n')
	}
}

// Table renders a summary with one row per client: its version, results for each server, and limitations.
func Table(all []*Results) string {
	var b strings.Builder
	b.WriteString("| client | version |")
	for _, r := range all {
		fmt.Fprintf(&b, " %s |", r.serverName())
	}
	fmt.Fprintf(&b, " library limitations |\n|---|---|%s---|\n", strings.Repeat("---|", len(all)))
	first := all[0]
	for _, c := range first.clients() {
		var limitations []string
		for _, n := range caseNames() {
			// Some limitations show with only one server.
			for _, r := range all {
				if reason := r.Limitations[n][c]; reason != "" {
					limitations = append(limitations, fmt.Sprintf("%s: %s", n, reason))
					break
				}
			}
		}
		fmt.Fprintf(&b, "| %s | %s |", c, first.Versions[c])
		for _, r := range all {
			fmt.Fprintf(&b, " %s |", r.summary(c))
		}
		fmt.Fprintf(&b, " %s |\n", strings.Join(limitations, "; "))
	}
	return b.String()
}

// summary returns a client's pass count and the names of any failed cases.
func (r *Results) summary(client string) string {
	passed, failed := 0, []string{}
	for _, n := range caseNames() {
		switch ok, ran := r.Cases[n][client]; {
		case ok:
			passed++
		case ran:
			failed = append(failed, n)
		}
	}
	if len(failed) > 0 {
		return fmt.Sprintf("%d pass, **fail: %s**", passed, strings.Join(failed, ", "))
	}
	return fmt.Sprintf("%d of %d pass", passed, passed)
}
