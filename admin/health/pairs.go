package health

import (
	"fmt"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// quorumPairs returns a notice for the topics, and one for the caches, that have Quorum consistency with two replicas.
// Each names one of them.
func quorumPairs(image *metadata.Image) (notices []string) {
	var topics, caches pairList
	for t := range image.EachTopic {
		if !t.Internal && t.IsQuorumPair() {
			topics.add(t.Tenant, t.FullName())
		}
	}
	for c := range image.Caches() {
		if c.IsQuorumPair() {
			caches.add(c.Tenant, ids.StreamName(c.Namespace, c.Name))
		}
	}
	if topics.count > 0 {
		notices = append(notices, topics.notice("topic"))
	}
	if caches.count > 0 {
		notices = append(notices, caches.notice("cache"))
	}
	return notices
}

// brokerPair returns a notice if the cluster has two brokers. Unlike a single one, they appear to tolerate a failure,
// but the topics of the coordinators need a majority of three.
func brokerPair(image *metadata.Image) []string {
	brokers := 0
	for _, n := range image.Nodes() {
		if !n.Removed {
			brokers++
		}
	}
	if brokers != 2 {
		return nil
	}
	return []string{"the cluster has two brokers, so consumer groups and transactions can be unavailable while " +
		"either is stopped; add a third broker"}
}

// pairList counts topics or caches, and keeps the smallest name as an example.
type pairList struct {
	count        int
	tenant, name string
}

func (l *pairList) add(tenant, name string) {
	if l.count == 0 || tenant+" "+name < l.tenant+" "+l.name {
		l.tenant, l.name = tenant, name
	}
	l.count++
}

func (l *pairList) notice(noun string) string {
	others := ""
	if l.count > 1 {
		others = fmt.Sprintf(" (and %d more)", l.count-1)
	}
	return fmt.Sprintf("%s %s of tenant %s%s has Quorum consistency with two replicas, so it is offline while either "+
		"node is stopped; run felixctl %[1]s set %[2]s with --replicas 3, or with --consistency leader",
		noun, l.name, l.tenant, others)
}
