package controller

import (
	"reflect"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func init() {
	rpc.RegisterError[*metadata.ConflictError]("ConflictError")
	rpc.RegisterSentinel("controller.unknown_outcome", ErrUnknownOutcome)
	rpc.RegisterSentinel("controller.not_controller", ErrNotController)
	rpc.RegisterSentinel("controller.disk_full", ErrDiskFull)
	rpc.RegisterSentinel("controller.controllers_only", ErrControllersOnly)
	rpc.RegisterSentinel("controller.stopped", ErrStopped)
	rpc.RegisterSentinel("controller.not_attempted", errNotAttempted)
}

// resultCodec encodes the results in receipts.
var resultCodec = rpc.NewCodec[metadata.Result]("Result")

// forwardedProposal is a command that a node sends to the leader.
type forwardedProposal struct {
	RequestID string // see request
	Since     uint64
	Command   forwardable
	Guard     *guard // of a metadata.Guarded around the command

	Credential metadata.ClientCredential // of the same
}

type guard struct {
	Tenant      string
	Incarnation uint64
	User        string
	Operator    bool
}

// forwardable holds exactly one of the commands that a node may send to the leader. Each has a message in rpc.proto. A
// broker-only node may send only those that maySend or the Authorizer accepts.
type forwardable struct {
	AbandonShard            *metadata.AbandonShard
	ActivateSigningKey      *metadata.ActivateSigningKey
	AllocateProducerIDs     *metadata.AllocateProducerIDs
	AlterCredentials        *metadata.AlterCredentials
	AlterPartitions         *metadata.AlterPartitions
	CancelPromotion         *metadata.CancelPromotion
	ChangeACLs              *metadata.ChangeACLs
	ChangeSQSQueue          *metadata.ChangeSQSQueue
	ClaimTierStore          *metadata.ClaimTierStore
	CreateLogin             *metadata.CreateLogin
	CreateNamespace         *metadata.CreateNamespace
	CreatePartitions        *metadata.CreatePartitions
	CreateResources         *metadata.CreateResources
	CreateStreams           *metadata.CreateStreams
	CreateTenant            *metadata.CreateTenant
	CreateTopics            *metadata.CreateTopics
	CreateUser              *metadata.CreateUser
	DeleteCache             *metadata.DeleteCache
	DeleteGrouping          *metadata.DeleteGrouping
	DeleteIssuer            *metadata.DeleteIssuer
	DeleteMirror            *metadata.DeleteMirror
	DeleteNamespace         *metadata.DeleteNamespace
	DeletePolicy            *metadata.DeletePolicy
	DeleteTenant            *metadata.DeleteTenant
	DeleteTopics            *metadata.DeleteTopics
	DeleteUser              *metadata.DeleteUser
	DrainNode               *metadata.DrainNode
	EnableKeyPairs          *metadata.EnableKeyPairs
	EndPromotion            *metadata.EndPromotion
	EndSchemaImport         *metadata.EndSchemaImport
	FinalizeFeature         *metadata.FinalizeFeature
	FinalizeMetadataVersion *metadata.FinalizeMetadataVersion
	FinishTierDeletion      *metadata.FinishTierDeletion
	InitializeTenant        *metadata.InitializeTenant
	MoveShards              *metadata.MoveShards
	PauseMirror             *metadata.PauseMirror
	PausePlacement          *metadata.PausePlacement
	PlaceCache              *metadata.PlaceCache
	PutGrouping             *metadata.PutGrouping
	PutIssuer               *metadata.PutIssuer
	PutMirror               *metadata.PutMirror
	PutPolicy               *metadata.PutPolicy
	PutSigningKey           *metadata.PutSigningKey
	ReassignPartitions      *metadata.ReassignPartitions
	RefreshLogin            *metadata.RefreshLogin
	RegisterNode            *metadata.RegisterNode
	RecordCommits           *metadata.RecordCommits
	RecordDelay             *metadata.RecordDelay
	RemoveNode              *metadata.RemoveNode
	ReportLaterEpochs       *metadata.ReportLaterEpochs
	ReportLostReplicas      *metadata.ReportLostReplicas
	ReportMissingLogs       *metadata.ReportMissingLogs
	ReportMirroredShard     *metadata.ReportMirroredShard
	ReportTierStore         *metadata.ReportTierStore
	RetireSigningKey        *metadata.RetireSigningKey
	RevokeNode              *metadata.RevokeNode
	RevokePrincipal         *metadata.RevokePrincipal
	SetClientQuotas         *metadata.SetClientQuotas
	SetGroupConfig          *metadata.SetGroupConfig
	SetNodeSettings         *metadata.SetNodeSettings
	SetQuota                *metadata.SetQuota
	SetTopicConfigs         *metadata.SetTopicConfigs
	SetTopicDefaults        *metadata.SetTopicDefaults
	StartRebalance          *metadata.StartRebalance
	StopMirror              *metadata.StopMirror
	StopNode                *metadata.StopNode
	SyncMirror              *metadata.SyncMirror
	ThrottleMoves           *metadata.ThrottleMoves
	ThrottleNode            *metadata.ThrottleNode
	UpdateCache             *metadata.UpdateCache
	UpdateStream            *metadata.UpdateStream
	UpdateTier              *metadata.UpdateTier
}

func newForwardedProposal(req request, cmd metadata.Command) (*forwardedProposal, error) {
	p := &forwardedProposal{RequestID: req.id, Since: req.since}
	if g, ok := cmd.(metadata.Guarded); ok {
		p.Credential = g.Credential
		p.Guard, cmd = &guard{g.Tenant, g.Incarnation, g.User, g.Operator}, g.Command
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
func (p *forwardedProposal) command() metadata.Command {
	fields := reflect.ValueOf(&p.Command).Elem()
	for i := range fields.NumField() {
		if f := fields.Field(i); !f.IsNil() {
			cmd, _ := reflect.TypeAssert[metadata.Command](f.Elem())
			if g := p.Guard; g != nil {
				return metadata.Guarded{
					Tenant: g.Tenant, Incarnation: g.Incarnation, User: g.User, Operator: g.Operator, Command: cmd,
				}
			}
			return cmd
		}
	}
	return nil
}

// decodeResult decodes the result in a receipt.
func decodeResult(b []byte, m *metadata.Image) (metadata.Result, error) {
	res, err := resultCodec.Decode(b)
	if err != nil {
		return res, err
	}
	return res, resolveConfigs(res, m)
}

// resolveConfigs sets the topic configs of a decoded result. They are not encoded, because they depend on each node's
// defaults.
func resolveConfigs(res metadata.Result, m *metadata.Image) (err error) {
	for _, item := range res.Items {
		if t := item.Topic; t != nil && err == nil {
			t.Config, err = kafkaconfig.ParseTopicConfig(t.Overrides, m.DefaultsFor(t))
		}
	}
	return err
}
