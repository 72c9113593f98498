package controller

import (
	"reflect"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
)

func init() {
	rpc.RegisterError[*cluster.ConflictError]("ConflictError")
	rpc.RegisterSentinel("controller.unknown_outcome", ErrUnknownOutcome)
	rpc.RegisterSentinel("controller.not_controller", ErrNotController)
	rpc.RegisterSentinel("controller.disk_full", ErrDiskFull)
	rpc.RegisterSentinel("controller.stopped", ErrStopped)
	rpc.RegisterSentinel("controller.not_attempted", errNotAttempted)
}

// resultCodec encodes the results in receipts.
var resultCodec = rpc.NewCodec[cluster.Result]("Result")

// forwardedProposal is a command that a node sends to the leader.
type forwardedProposal struct {
	RequestID string // see request
	Since     uint64
	Command   forwardable
	Guard     *guard // of a cluster.Guarded around the command
}

type guard struct {
	Tenant      string
	Incarnation uint64
}

// forwardable holds exactly one of the commands that a node may send to the leader. Each has a message in rpc.proto. A
// command that speaks for one node also needs a case in maySend.
type forwardable struct {
	AbandonShard            *cluster.AbandonShard
	ActivateSigningKey      *cluster.ActivateSigningKey
	AllocateProducerIDs     *cluster.AllocateProducerIDs
	AlterCredentials        *cluster.AlterCredentials
	AlterPartitions         *cluster.AlterPartitions
	CreateLogin             *cluster.CreateLogin
	CreateNamespace         *cluster.CreateNamespace
	CreatePartitions        *cluster.CreatePartitions
	CreateResources         *cluster.CreateResources
	CreateStreams           *cluster.CreateStreams
	CreateTenant            *cluster.CreateTenant
	CreateTopics            *cluster.CreateTopics
	CreateUser              *cluster.CreateUser
	DeleteCache             *cluster.DeleteCache
	DeleteGrouping          *cluster.DeleteGrouping
	DeleteIssuer            *cluster.DeleteIssuer
	DeleteNamespace         *cluster.DeleteNamespace
	DeletePolicy            *cluster.DeletePolicy
	DeleteTenant            *cluster.DeleteTenant
	DeleteTopics            *cluster.DeleteTopics
	DeleteUser              *cluster.DeleteUser
	DrainNode               *cluster.DrainNode
	FinalizeFeature         *cluster.FinalizeFeature
	FinalizeMetadataVersion *cluster.FinalizeMetadataVersion
	InitializeTenant        *cluster.InitializeTenant
	MoveShards              *cluster.MoveShards
	PausePlacement          *cluster.PausePlacement
	PlaceCache              *cluster.PlaceCache
	PutGrouping             *cluster.PutGrouping
	PutIssuer               *cluster.PutIssuer
	PutPolicy               *cluster.PutPolicy
	PutSigningKey           *cluster.PutSigningKey
	ReassignPartitions      *cluster.ReassignPartitions
	RefreshLogin            *cluster.RefreshLogin
	RegisterNode            *cluster.RegisterNode
	RemoveNode              *cluster.RemoveNode
	ReportLostReplicas      *cluster.ReportLostReplicas
	RetireSigningKey        *cluster.RetireSigningKey
	RevokePrincipal         *cluster.RevokePrincipal
	SetClientQuotas         *cluster.SetClientQuotas
	SetGroupConfig          *cluster.SetGroupConfig
	SetNodeSettings         *cluster.SetNodeSettings
	SetQuota                *cluster.SetQuota
	SetTopicConfigs         *cluster.SetTopicConfigs
	SetTopicDefaults        *cluster.SetTopicDefaults
	StartRebalance          *cluster.StartRebalance
	StopNode                *cluster.StopNode
	ThrottleMoves           *cluster.ThrottleMoves
	ThrottleNode            *cluster.ThrottleNode
	UpdateCache             *cluster.UpdateCache
	UpdateStream            *cluster.UpdateStream
}

func newForwardedProposal(req request, cmd cluster.Command) (*forwardedProposal, error) {
	p := &forwardedProposal{RequestID: req.id, Since: req.since}
	if g, ok := cmd.(cluster.Guarded); ok {
		p.Guard, cmd = &guard{g.Tenant, g.Incarnation}, g.Command
	}
	fields := reflect.ValueOf(&p.Command).Elem()
	for i := range fields.NumField() {
		if f := fields.Field(i); f.Type().Elem() == reflect.TypeOf(cmd) {
			f.Set(reflect.New(f.Type().Elem()))
			f.Elem().Set(reflect.ValueOf(cmd))
			return p, nil
		}
	}
	return nil, errcode.Newf(errcode.InvalidRequest, "command %T cannot be forwarded", cmd)
}

// command is the inverse of newForwardedProposal. It returns nil if p has no command.
func (p *forwardedProposal) command() cluster.Command {
	fields := reflect.ValueOf(&p.Command).Elem()
	for i := range fields.NumField() {
		if f := fields.Field(i); !f.IsNil() {
			cmd, _ := reflect.TypeAssert[cluster.Command](f.Elem())
			if p.Guard != nil {
				return cluster.Guarded{Tenant: p.Guard.Tenant, Incarnation: p.Guard.Incarnation, Command: cmd}
			}
			return cmd
		}
	}
	return nil
}

// decodeResult decodes the result in a receipt.
func decodeResult(b []byte, m *cluster.Image) (cluster.Result, error) {
	res, err := resultCodec.Decode(b)
	if err != nil {
		return res, err
	}
	return res, resolveConfigs(res, m)
}

// resolveConfigs sets the topic configs of a decoded result. They are not encoded, because they depend on each node's
// defaults.
func resolveConfigs(res cluster.Result, m *cluster.Image) (err error) {
	for _, item := range res.Items {
		if t := item.Topic; t != nil && err == nil {
			t.Config, err = cluster.ParseTopicConfig(t.Overrides, m.DefaultsFor(t))
		}
	}
	return err
}
