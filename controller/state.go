package controller

import (
	"errors"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Producer ID limits. Kafka producer IDs stay below 1<<62, because that bit marks native producers.
const (
	maxProducerIDBlock = 1_000_000
	endProducerIDs     = int64(1) << 62
)

// state is the metadata state machine. It is not safe for concurrent use.
type state struct {
	image *metadata.Image
	sets  replicaSets

	receipts *receiptTable // nil in a scratch state

	memory *budget.Budget    // limits metadata.MemoryBytes and records rejections; may be nil
	caller *metadata.Guarded // of the command being applied; nil if it is not guarded
	nowMs  int64             // when the leader executes the command; 0 in Execute
}

func newState(image *metadata.Image) *state { return &state{image: image} }

// Execute returns the image that follows m if cmd is applied. It is deterministic and commits nothing.
func Execute(m *metadata.Image, cmd metadata.Command) (*metadata.Image, metadata.Result) {
	s := newState(m)
	res := s.apply(m.Version()+1, cmd)
	return s.image, res
}

// apply executes cmd and advances s.image to the version given by position. A rejected command or item has
// no effect, and its error is reported in the result.
func (s *state) apply(position uint64, cmd metadata.Command) metadata.Result {
	b := metadata.NewBuilder(s.image)
	var res metadata.Result
	if g, ok := cmd.(metadata.Guarded); !ok {
		s.caller = nil
		b.ActAs("")
		b, res = s.execute(b, position, cmd)
	} else if s.image.HasTenant(g.Tenant, g.Incarnation) {
		s.caller = &g
		b.ActAs(ownerOf(&g))
		b, res = s.execute(b, position, g.Command)
		if err := s.admit(b.Current(), metadata.Footprint{}); err != nil {
			b, res = metadata.NewBuilder(s.image), metadata.Result{Err: err}
		}
	} else {
		res = errorResult(errcode.ResourceNotFound, "tenant %.64q no longer exists", g.Tenant)
	}
	s.image = b.Build(position)
	res.Version = position
	return res
}

// execute applies an unguarded command to b. It returns b, or a new builder if the command rolled back.
func (s *state) execute(
	b *metadata.Builder, position uint64, cmd metadata.Command,
) (*metadata.Builder, metadata.Result) {
	var res metadata.Result
	switch c := cmd.(type) {
	case metadata.FinalizeMetadataVersion:
		res.Err = finalizeMetadataVersion(b, c)
	case metadata.ChangeACLs:
		if res = changeACLs(b, c); res.Err != nil {
			b = metadata.NewBuilder(s.image)
		}
	case metadata.FinalizeFeature:
		res.Err = finalizeFeature(b, c.Feature)
	case metadata.SetTopicDefaults:
		res.Err = setTopicDefaults(b, c)
	case metadata.Bootstrap:
		res.Err = applyBootstrap(b, c)
	case metadata.CreateTenant:
		res = applyCreateTenant(b, c)
	case metadata.CreateNamespace:
		res = applyCreateNamespace(b, c)
	case metadata.CreateTopics:
		res.Items = s.createTopics(b, c.Topics)
	case metadata.DeleteTopics:
		res.Items = deleteTopics(b, c.Topics)
	case metadata.CreatePartitions:
		res.Items = s.createPartitions(b, c.Topics)
	case metadata.SetTopicConfigs:
		res.Items = s.setTopicConfigs(b, c.Topics)
	case metadata.AllocateProducerIDs:
		res = applyAllocateProducerIDs(b, c)
	case metadata.SetGroupConfig:
		res.Err = setGroupConfig(b, c)
	case metadata.ChangeSQSQueue:
		if res.Err = s.changeSQSQueue(b, &c); res.Err != nil {
			b = metadata.NewBuilder(s.image)
		}
	case metadata.SetQuota:
		res.Err = setQuota(b, c)
	case metadata.SetClientQuotas:
		res.Items = setClientQuotas(b, c.Changes)
	case metadata.CreateStreams:
		b, res = s.createStreams(b, c.Streams)
	case metadata.UpdateStream:
		res.Items = []metadata.ItemResult{s.updateStream(b, &c)}
	case metadata.DeleteNamespace:
		res.Err = s.deleteNamespace(b, c)
	case metadata.DeleteTenant:
		res.Err = s.deleteTenant(b, c, position)
	case metadata.InitializeTenant:
		b, res.Err = s.initializeTenant(b, c)
	case metadata.CreateResources:
		b, res = s.createResources(b, c)
	case metadata.UpdateCache:
		res.Items = []metadata.ItemResult{s.updateCache(b, c)}
	case metadata.PlaceCache:
		res.Err = s.placeCache(b, c)
	case metadata.DeleteCache:
		res.Err = deleteCache(b, c)
	case metadata.PausePlacement:
		res = pausePlacement(b, c.Paused)
	case metadata.CreateUser:
		if res = createUser(b, c); res.Err != nil {
			b = metadata.NewBuilder(s.image)
		}
	default:
		res = s.executeMirrors(b, position, cmd)
	}
	return b, res
}

// executeMirrors applies a command that concerns mirrors, and passes others to executeAccess.
func (s *state) executeMirrors(b *metadata.Builder, position uint64, cmd metadata.Command) (res metadata.Result) {
	switch c := cmd.(type) {
	case metadata.PutMirror:
		res.Err = putMirror(b, c)
	case metadata.PauseMirror:
		res.Err = pauseMirror(b, c)
	case metadata.DeleteMirror:
		res.Err = s.deleteMirror(b, c)
	case metadata.StopMirror:
		res.Err = stopMirror(b, c)
	case metadata.CancelPromotion:
		res.Err = cancelPromotion(b, c)
	case metadata.EndPromotion:
		res.Err = endPromotion(b, c)
	case metadata.EndSchemaImport:
		res.Err = endSchemaImport(b, c)
	case metadata.SyncMirror:
		res = s.syncMirror(b, c)
	case metadata.ReportMirroredShard:
		res.Err = reportMirroredShard(b, c)
	default:
		res = s.executeAccess(b, position, cmd)
	}
	return res
}

// executeAccess applies a command that concerns credentials or access rules, and passes others to executeFleet.
func (s *state) executeAccess(b *metadata.Builder, position uint64, cmd metadata.Command) (res metadata.Result) {
	switch c := cmd.(type) {
	case metadata.PutSigningKey:
		res = putSigningKey(b, c)
	case metadata.ActivateSigningKey:
		res.Err = activateSigningKey(b, c)
	case metadata.RetireSigningKey:
		res.Err = retireSigningKey(b, c)
	case metadata.EnableKeyPairs:
		res.Err = enableKeyPairs(b, c)
	case metadata.PutPolicy:
		res = putPolicies(b, c.Policy)
	case metadata.DeletePolicy:
		res.Err = deletePolicy(b, c.Policy)
	case metadata.PutGrouping:
		res = putGrouping(b, c.Grouping)
	case metadata.DeleteGrouping:
		res.Err = deleteGrouping(b, c.Grouping)
	case metadata.AlterCredentials:
		res.Err = alterCredentials(b, c)
	case metadata.DeleteUser:
		res.Err = deleteUser(b, c)
	case metadata.PutIssuer:
		res.Err = putIssuer(b, c)
	case metadata.DeleteIssuer:
		res.Err = deleteIssuer(b, c)
	case metadata.CreateLogin:
		res.Err = s.createLogin(b, c)
	case metadata.RefreshLogin:
		res.Err = refreshLogin(b, c)
	case metadata.RevokePrincipal:
		res.Err = revokePrincipal(b, c)
	default:
		res = s.executeFleet(b, position, cmd)
	}
	return res
}

// executeFleet applies a command that concerns nodes, shard assignments or tiered storage.
func (s *state) executeFleet(b *metadata.Builder, position uint64, cmd metadata.Command) (res metadata.Result) {
	switch c := cmd.(type) {
	case metadata.RegisterNode:
		res = applyRegisterNode(b, c)
	case metadata.SetNodeSettings:
		res.Err = setNodeSettings(b, c)
	case metadata.StopNode:
		res.Err = stopNode(b, c)
	case metadata.RemoveNode:
		res.Err = removeNode(b, c)
	case metadata.RevokeNode:
		b.RevokeNode(c)
	case metadata.ReassignPartitions:
		res.Items = s.reassignPartitions(b, c)
	case metadata.UpdateFleet:
		updateFleet(b, c, position)
	case metadata.AlterPartitions:
		res.Items = alterPartitions(b, c)
	case metadata.ReportLostReplicas:
		res.Items = reportLostReplicas(b, c)
	case metadata.ReportMissingLogs:
		res.Items = reportMissingLogs(b, c)
	case metadata.ReportLaterEpochs:
		res = reportLaterEpochs(b, c)
	case metadata.AbandonShard:
		res.Err = abandonShard(b, c)
	case metadata.ReportTierStore:
		res.Err = reportTierStore(b, c)
	case metadata.ClaimTierStore:
		res.Err = claimTierStore(b, &c)
	case metadata.RecordCommits:
		res.Err = recordCommits(b, c)
	case metadata.RecordDelay:
		res.Err = recordDelay(b, c)
	case metadata.UpdateTier:
		res.Err = updateTier(b, &c)
	case metadata.FinishTierDeletion:
		finishTierDeletion(b, c)
	default:
		res = s.executeMoves(b, cmd)
	}
	return res
}

func applyBootstrap(b *metadata.Builder, c metadata.Bootstrap) error {
	if b.Current().ClusterID() != "" {
		return nil
	}
	if c.ClusterID == "" {
		return errcode.Newf(errcode.InvalidRequest, "the cluster id is empty")
	}
	if err := metadata.ValidateName("tenant", c.Tenant); err != nil {
		return err
	}
	if err := metadata.ValidateName("namespace", c.Namespace); err != nil {
		return err
	}
	b.SetClusterID(c.ClusterID)
	b.PutTenant(metadata.Tenant{Name: c.Tenant})
	b.PutNamespace(metadata.Namespace{Tenant: c.Tenant, Name: c.Namespace})
	return nil
}

func applyCreateTenant(b *metadata.Builder, c metadata.CreateTenant) metadata.Result {
	if err := metadata.ValidateName("tenant", c.Name); err != nil {
		return metadata.Result{Err: err}
	}
	if t := b.Current().Tenant(c.Name); t != nil {
		if t.DisplayName != c.DisplayName {
			return metadata.Result{
				Err: metadata.Conflictf(metadata.ConflictExists, "tenant %s already exists with a different display name",
					c.Name),
			}
		}
		return metadata.Result{Unchanged: true}
	}
	if err := checkDisplayName(c.DisplayName); err != nil {
		return metadata.Result{Err: err}
	}
	if n := len(b.Current().Tenants()); n >= metadata.MaxTenants {
		return errorResult(errcode.PolicyViolation,
			"the cluster has reached its limit of %d tenants: delete one first", n)
	}
	t := metadata.Tenant{Name: c.Name, DisplayName: c.DisplayName, Incarnation: b.Current().LastTenantDeletion()}
	if !c.Key.IsZero() {
		if err := checkNewKey(c.Key); err != nil {
			return metadata.Result{Err: err}
		}
		t.Keys = []metadata.SigningKey{c.Key.Key(metadata.KeyCurrent)}
	}
	b.PutTenant(t)
	return metadata.Result{}
}

func applyCreateNamespace(b *metadata.Builder, c metadata.CreateNamespace) metadata.Result {
	if err := metadata.ValidateName("namespace", c.Name); err != nil {
		return metadata.Result{Err: err}
	}
	if b.Current().Tenant(c.Tenant) == nil {
		return errorResult(errcode.ResourceNotFound, "tenant %q does not exist", c.Tenant)
	}
	if b.Current().Namespace(c.Tenant, c.Name) != nil {
		return metadata.Result{Unchanged: true}
	}
	if err := errors.Join(checkDisplayName(c.DisplayName), checkNamespaceLimit(b.Current())); err != nil {
		return metadata.Result{Err: err}
	}
	b.PutNamespace(metadata.Namespace{Tenant: c.Tenant, Name: c.Name, DisplayName: c.DisplayName})
	return metadata.Result{}
}

func applyAllocateProducerIDs(b *metadata.Builder, c metadata.AllocateProducerIDs) metadata.Result {
	first := b.Current().NextProducerID()
	switch {
	case c.Count < 1 || c.Count > maxProducerIDBlock:
		return errorResult(errcode.InvalidRequest, "producer ID block size must be 1 to %d, got %d",
			maxProducerIDBlock, c.Count)
	case first > endProducerIDs-int64(c.Count):
		return errorResult(errcode.Internal, "producer IDs are exhausted")
	}
	b.SetNextProducerID(first + int64(c.Count))
	return metadata.Result{First: first}
}

func errorResult(k errcode.Kind, format string, args ...any) metadata.Result {
	return metadata.Result{Err: errcode.Newf(k, format, args...)}
}
