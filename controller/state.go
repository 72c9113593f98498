package controller

import (
	"errors"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// Producer ID limits. Kafka producer IDs stay below 1<<62, because that bit marks native producers.
const (
	maxProducerIDBlock = 1_000_000
	endProducerIDs     = int64(1) << 62
)

// state is the metadata state machine. It is not safe for concurrent use.
type state struct {
	image *cluster.Image
	sets  replicaSets

	receipts *receiptTable // nil in a scratch state
}

func newState(image *cluster.Image) *state { return &state{image: image} }

// Execute returns the image that follows m if cmd is applied. It is deterministic and commits nothing.
func Execute(m *cluster.Image, cmd cluster.Command) (*cluster.Image, cluster.Result) {
	s := newState(m)
	res := s.apply(m.Version()+1, cmd)
	return s.image, res
}

// apply executes cmd and advances s.image to the version given by position. A rejected command or item has
// no effect, and its error is reported in the result.
func (s *state) apply(position uint64, cmd cluster.Command) cluster.Result {
	b := cluster.NewBuilder(s.image)
	var res cluster.Result
	if g, ok := cmd.(cluster.Guarded); !ok {
		b, res = s.execute(b, position, cmd)
	} else if s.image.HasTenant(g.Tenant, g.Incarnation) {
		b, res = s.execute(b, position, g.Command)
		if err := checkFairShare(s.image, b.Current(), g.Tenant); err != nil {
			b, res = cluster.NewBuilder(s.image), cluster.Result{Err: err}
		}
	} else {
		res = errorResult(errcode.ResourceNotFound, "tenant %.64q no longer exists", g.Tenant)
	}
	s.image = b.Build(position)
	res.Version = position
	return res
}

// execute applies an unguarded command to b. It returns b, or a new builder if the command rolled back.
func (s *state) execute(b *cluster.Builder, position uint64, cmd cluster.Command) (*cluster.Builder, cluster.Result) {
	if err := checkVersion(b.Current(), cmd); err != nil {
		return b, cluster.Result{Err: err}
	}
	var res cluster.Result
	switch c := cmd.(type) {
	case cluster.FinalizeMetadataVersion:
		res = finalizeMetadataVersion(b, c.Version)
	case cluster.FinalizeFeature:
		res.Err = finalizeFeature(b, c.Feature)
	case cluster.SetTopicDefaults:
		res.Err = setTopicDefaults(b, c)
	case cluster.Bootstrap:
		res.Err = applyBootstrap(b, c)
	case cluster.CreateTenant:
		res = applyCreateTenant(b, c)
	case cluster.CreateNamespace:
		res = applyCreateNamespace(b, c)
	case cluster.CreateTopics:
		res.Items = s.createTopics(b, c.Topics)
	case cluster.DeleteTopics:
		res.Items = deleteTopics(b, c.Topics)
	case cluster.CreatePartitions:
		res.Items = s.createPartitions(b, c.Topics)
	case cluster.SetTopicConfigs:
		res.Items = setTopicConfigs(b, c.Topics)
	case cluster.AllocateProducerIDs:
		res = applyAllocateProducerIDs(b, c)
	case cluster.SetGroupConfig:
		res.Err = setGroupConfig(b, c)
	case cluster.SetQuota:
		res.Err = setQuota(b, c)
	case cluster.SetClientQuotas:
		res.Items = setClientQuotas(b, c.Changes)
	case cluster.CreateStreams:
		b, res = s.createStreams(b, c.Streams)
	case cluster.UpdateStream:
		res.Items = []cluster.ItemResult{updateStream(b, &c)}
	case cluster.DeleteNamespace:
		res.Err = s.deleteNamespace(b, c)
	case cluster.DeleteTenant:
		res.Err = s.deleteTenant(b, c, position)
	case cluster.InitializeTenant:
		b, res.Err = s.initializeTenant(b, c)
	case cluster.CreateResources:
		b, res = s.createResources(b, c)
	case cluster.UpdateCache:
		res.Items = []cluster.ItemResult{updateCache(b, c)}
	case cluster.PlaceCache:
		res.Err = s.placeCache(b, c)
	case cluster.DeleteCache:
		res.Err = deleteCache(b, c)
	case cluster.PausePlacement:
		res = pausePlacement(b, c.Paused)
	case cluster.CreateUser:
		if res = createUser(b, c); res.Err != nil {
			b = cluster.NewBuilder(s.image)
		}
	default:
		res = executeAccess(b, position, cmd)
	}
	return b, res
}

// executeAccess applies a command that concerns credentials or access rules, and passes others to executeFleet.
func executeAccess(b *cluster.Builder, position uint64, cmd cluster.Command) (res cluster.Result) {
	switch c := cmd.(type) {
	case cluster.PutSigningKey:
		res = putSigningKey(b, c)
	case cluster.ActivateSigningKey:
		res.Err = activateSigningKey(b, c)
	case cluster.RetireSigningKey:
		res.Err = retireSigningKey(b, c)
	case cluster.PutPolicy:
		res = putPolicy(b, c.Policy)
	case cluster.DeletePolicy:
		res.Err = deletePolicy(b, c.Policy)
	case cluster.PutGrouping:
		res = putGrouping(b, c.Grouping)
	case cluster.DeleteGrouping:
		res.Err = deleteGrouping(b, c.Grouping)
	case cluster.AlterCredentials:
		res.Err = alterCredentials(b, c)
	case cluster.DeleteUser:
		res.Err = deleteUser(b, c)
	case cluster.PutIssuer:
		res.Err = putIssuer(b, c)
	case cluster.DeleteIssuer:
		res.Err = deleteIssuer(b, c)
	case cluster.CreateLogin:
		res.Err = createLogin(b, c)
	case cluster.RefreshLogin:
		res.Err = refreshLogin(b, c)
	case cluster.RevokePrincipal:
		res.Err = revokePrincipal(b, c)
	default:
		res = executeFleet(b, position, cmd)
	}
	return res
}

// executeFleet applies a command that concerns nodes or shard assignments.
func executeFleet(b *cluster.Builder, position uint64, cmd cluster.Command) (res cluster.Result) {
	switch c := cmd.(type) {
	case cluster.RegisterNode:
		res = applyRegisterNode(b, c)
	case cluster.SetNodeSettings:
		res.Err = setNodeSettings(b, c)
	case cluster.StopNode:
		res.Err = stopNode(b, c)
	case cluster.RemoveNode:
		res.Err = removeNode(b, c)
	case cluster.ReassignPartitions:
		res.Items = reassignPartitions(b, c)
	case cluster.UpdateFleet:
		updateFleet(b, c, position)
	case cluster.AlterPartitions:
		res.Items = alterPartitions(b, c)
	case cluster.ReportLostReplicas:
		res.Items = reportLostReplicas(b, c)
	case cluster.AbandonShard:
		res.Err = abandonShard(b, c)
	default:
		res = executeMoves(b, cmd)
	}
	return res
}

func applyBootstrap(b *cluster.Builder, c cluster.Bootstrap) error {
	if b.Current().ClusterID() != "" {
		return nil
	}
	if c.ClusterID == "" {
		return errcode.Newf(errcode.InvalidRequest, "the cluster id is empty")
	}
	if err := cluster.ValidateName("tenant", c.Tenant); err != nil {
		return err
	}
	if err := cluster.ValidateName("namespace", c.Namespace); err != nil {
		return err
	}
	b.SetClusterID(c.ClusterID)
	b.PutTenant(cluster.Tenant{Name: c.Tenant})
	b.PutNamespace(cluster.Namespace{Tenant: c.Tenant, Name: c.Namespace})
	return nil
}

func applyCreateTenant(b *cluster.Builder, c cluster.CreateTenant) cluster.Result {
	if err := cluster.ValidateName("tenant", c.Name); err != nil {
		return cluster.Result{Err: err}
	}
	if t := b.Current().Tenant(c.Name); t != nil {
		if t.DisplayName != c.DisplayName {
			return cluster.Result{
				Err: cluster.Conflictf(cluster.ConflictExists, "tenant %s already exists with a different display name",
					c.Name),
			}
		}
		return cluster.Result{Unchanged: true}
	}
	if err := checkDisplayName(c.DisplayName); err != nil {
		return cluster.Result{Err: err}
	}
	if n := len(b.Current().Tenants()); n >= cluster.MaxTenants {
		return errorResult(errcode.PolicyViolation,
			"the cluster has reached its limit of %d tenants: delete one first", n)
	}
	t := cluster.Tenant{Name: c.Name, DisplayName: c.DisplayName, Incarnation: b.Current().LastTenantDeletion()}
	if !c.Key.IsZero() {
		if err := checkNewKey(c.Key); err != nil {
			return cluster.Result{Err: err}
		}
		t.Keys = []cluster.SigningKey{c.Key.Key(cluster.KeyCurrent)}
	}
	b.PutTenant(t)
	return cluster.Result{}
}

func applyCreateNamespace(b *cluster.Builder, c cluster.CreateNamespace) cluster.Result {
	if err := cluster.ValidateName("namespace", c.Name); err != nil {
		return cluster.Result{Err: err}
	}
	if b.Current().Tenant(c.Tenant) == nil {
		return errorResult(errcode.ResourceNotFound, "tenant %q does not exist", c.Tenant)
	}
	if b.Current().Namespace(c.Tenant, c.Name) != nil {
		return cluster.Result{Unchanged: true}
	}
	if err := errors.Join(checkDisplayName(c.DisplayName), checkNamespaceLimit(b.Current())); err != nil {
		return cluster.Result{Err: err}
	}
	b.PutNamespace(cluster.Namespace{Tenant: c.Tenant, Name: c.Name, DisplayName: c.DisplayName})
	return cluster.Result{}
}

func applyAllocateProducerIDs(b *cluster.Builder, c cluster.AllocateProducerIDs) cluster.Result {
	first := b.Current().NextProducerID()
	switch {
	case c.Count < 1 || c.Count > maxProducerIDBlock:
		return errorResult(errcode.InvalidRequest, "producer ID block size must be 1 to %d, got %d",
			maxProducerIDBlock, c.Count)
	case first > endProducerIDs-int64(c.Count):
		return errorResult(errcode.Internal, "producer IDs are exhausted")
	}
	b.SetNextProducerID(first + int64(c.Count))
	return cluster.Result{First: first}
}

func errorResult(k errcode.Kind, format string, args ...any) cluster.Result {
	return cluster.Result{Err: errcode.Newf(k, format, args...)}
}
