package api

import (
	"fmt"
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/internal/units"
)

const diskGrows = "the disks grow, because nothing is deleted locally until it is uploaded; "

// tierAdvice has the kinds of problem, most urgent first.
var tierAdvice = []struct {
	kind            apitypes.TierProblemKind
	summary, remedy string
}{
	{
		apitypes.TierCopy, "this cluster runs from a copy of its data, and uploads and deletes nothing",
		"new records stay on disk, and older ones may be unreadable; if this cluster replaces the one that went on, stop " +
			"that one and run felixctl cluster take-over-bucket, which gives up the records that it wrote after the " +
			"copy was made",
	},
	{
		apitypes.TierOutdatedStore, "the object store is an outdated copy, so uploads and deletions have stopped",
		"copy all objects from the previous bucket again, and overwrite those that differ; if that bucket is lost, run " +
			"felixctl cluster take-over-bucket, which gives up the records that only it had",
	},
	{
		apitypes.TierSplitStore, "the nodes have different URLs for the object store, so uploads and deletions have stopped",
		"give all brokers the same tiered_storage.url and AWS_ENDPOINT_URL; if you are moving to another bucket, first " +
			"copy the objects once more",
	},
	{
		apitypes.TierNewerFormat, "an object needs a newer release",
		"it is intact, so leave it as it is, and upgrade all nodes to the release that wrote it; the disks may grow " +
			"until then",
	},
	{
		apitypes.TierStuckClaim, "the claim to the object store cannot be renewed",
		diskGrows + "after a conflict, check that the store and any proxy allow conditional writes (If-Match) to " +
			"that object; after replacing a corrupt one, run felixctl cluster take-over-bucket",
	},
	{
		apitypes.TierDamage, "an object is missing or corrupt",
		"felixctl topic verify --read-all lists all such objects; " + apitypes.TierDamageRemedy,
	},
	{
		apitypes.TierWrongStore, "the cluster's object store was not found",
		"local deletion is suspended for every partition with a replica there, so the disks grow; give all brokers " +
			"the same tiered_storage.url and AWS_ variables, and check that they can reach the store",
	},
	{
		apitypes.TierUnreachable, "the object store is unreachable",
		diskGrows + "check the store, the network and the credentials",
	},
	{
		apitypes.TierUpload, "uploads fail or lag",
		diskGrows + "check the store, its permissions and tiered_storage.upload_bytes_per_sec",
	},
	{
		apitypes.TierPurge, "the objects of a deleted or formerly tiered topic cannot be deleted",
		"allow the nodes to list and delete objects; they keep trying",
	},
	{
		apitypes.TierOperation, "a read, check or deletion fails",
		"check the store and the log of the node, and allow it to get, list and delete objects; it keeps trying",
	},
}

// tierProblems merges the reports of all nodes into one problem of each kind.
func (h *healthView) tierProblems() (problems []apitypes.TierProblem) {
	storeUnusable := false
	for _, advice := range tierAdvice {
		p := apitypes.TierProblem{Kind: advice.kind, Remedy: advice.remedy}
		var example health.TierReport
		for _, node := range h.reports {
			i := slices.IndexFunc(node.Tier, func(r health.TierReport) bool { return r.Kind == advice.kind })
			if i < 0 {
				continue
			}
			if example.Shards == 0 {
				example = node.Tier[i]
			}
			p.Nodes = append(p.Nodes, string(node.Node))
			p.Shards += node.Tier[i].Shards
			p.WaitingBytes += node.Tier[i].WaitingBytes
		}
		// A node without the store also stops the local deletion of other nodes. That needs no remedy of its own.
		isConsequence := storeUnusable && p.Kind == apitypes.TierOperation
		if len(p.Nodes) == 0 || isConsequence {
			continue
		}
		storeUnusable = storeUnusable || p.Kind == apitypes.TierWrongStore || p.Kind == apitypes.TierUnreachable
		p.Problem = advice.summary + h.describeTierProblem(&p, example)
		problems = append(problems, p)
	}
	return problems
}

// describeTierProblem returns the part of a description that follows the summary.
func (h *healthView) describeTierProblem(p *apitypes.TierProblem, example health.TierReport) string {
	const maxNames = 3
	text := " on " + strings.Join(p.Nodes[:min(len(p.Nodes), maxNames)], ", ")
	if more := len(p.Nodes) - maxNames; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	if p.WaitingBytes > 0 {
		text += ", with " + units.FormatBytes(p.WaitingBytes) + " waiting for upload"
	}
	if p.Shards > 1 {
		text += fmt.Sprintf(", in %d partitions", p.Shards)
	}
	if t := h.image.TopicByID(example.Example.Topic); t != nil {
		intro := "in"
		if p.Shards > 1 {
			intro = "such as"
		}
		text += fmt.Sprintf(", %s partition %d of %s in tenant %s",
			intro, example.Example.Partition, t.FullName(), t.Tenant)
	}
	return text + " (" + example.Cause + ")"
}
