package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/httphost"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// Controller is the metadata state machine that the API reads and updates.
type Controller interface {
	// Image returns the latest metadata image. It never returns nil.
	Image() *metadata.Image
	// Propose commits and applies cmd. It returns once Image reflects the change.
	Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error)
	// Sync returns once Image includes all changes that were acknowledged on any node.
	Sync(ctx context.Context) error

	Leadership() (controller.Leadership, <-chan struct{})
	Members(ctx context.Context) []controller.Member
	CheckMembers(ctx context.Context, v metadata.MetadataVersion) error
	RemoveMember(ctx context.Context, id ids.NodeID) error
}

// Verifier verifies bearer tokens. In production it is an *access.Verifier for the control plane audience.
type Verifier interface {
	Verify(ctx context.Context, tenant, token string) (*auth.Identity, error)
}

// Defaults of Options.
const (
	DefaultTokenTTL        = 15 * time.Minute
	DefaultRefreshTokenTTL = 12 * time.Hour
)

// maxConnectionsPerAddress limits the connections from one non-loopback IP address.
const maxConnectionsPerAddress = 128

// Options configures a Server.
type Options struct {
	Controller Controller // required
	Verifier   Verifier   // required
	// CallLeader is controller.Controller.CallLeader on a node without the controller role, which then relays all writes
	// over RPC. It is nil on a controller, which needs RPC only for Server.ServeRelayed.
	CallLeader func(context.Context, func(context.Context, rpc.Target) error) error
	RPC        *rpc.Endpoint
	// Access authenticates users. Listeners share it to share its rate limits. The default is a private one.
	Access *access.Authority
	// Audit defaults to a log that writes to Logger.
	Audit *audit.Log
	// Providers verifies the tokens of identity providers. Listeners share it to share its keys. The default is a
	// private one.
	Providers *idp.Verifier
	// TokenTTL is the lifetime of an access token, and RefreshTokenTTL that of a login.
	TokenTTL, RefreshTokenTTL time.Duration
	// TLS configures the API listener. If nil, the listener serves plain HTTP.
	TLS *tls.Config
	// DefaultReplicationFactor returns the factor of durable streams and caches that name none. Nil means 1.
	DefaultReplicationFactor func() int
	// DefaultPartitions is the partition count of topics that name none. The default is 1.
	DefaultPartitions int
	// Ready returns an error if this node cannot serve requests. If Ready is nil, the node is always ready.
	Ready func(ctx context.Context) error
	// AdvertiseKafka changes the advertised addresses of this node's Kafka listeners. If it is nil, that is rejected.
	AdvertiseKafka func(ctx context.Context, listeners string) error
	// Reports asks every node about its health. It is optional.
	Reports func(ctx context.Context) []health.NodeReport
	// Accounts returns the largest accounts in a tenant, or in all if it is empty, and the nodes that did not respond.
	Accounts func(ctx context.Context, tenant string) (_ []apitypes.Account, missing []string)
	// Release deletes the state that is charged to an account. If it is nil, that is unavailable.
	Release func(ctx context.Context, r apitypes.Release, dryRun bool) apitypes.Released
	// UserSchedules lists the schedules that a user has set. If it is nil, there are none.
	UserSchedules func(ctx context.Context, tenant, user string) apitypes.UserSchedules
	// Usage measures a tenant's quota usage, and reports whether a broker is missing from it. It is optional.
	Usage func(ctx context.Context, tenant string) (usage metadata.TenantUsage, partial bool)
	// SchemaRejections collects a topic's rejected writes from the brokers. It is optional.
	SchemaRejections func(ctx context.Context, topic ids.TopicID) apitypes.SchemaRejections
	// SchemaRegistryOff is set if clients cannot register schemas through this node.
	SchemaRegistryOff bool
	// Queues serves the queue listings. If it is nil, they are unavailable.
	Queues Queues
	// Shards serves the destructive actions. Their routes require it.
	Shards action.Shards
	// Kafka returns a client of the Kafka front end that acts with a token of this API, for a caller at an address. If
	// it is nil, the actions on Kafka groups are unavailable.
	Kafka func(token string, from netip.Addr) (*kafka.Client, error)
	// QueueDefaults holds the settings of a queue that has none of its own.
	QueueDefaults metadata.QueueSettings
	// Mirrors serves the routes of mirrors. If it is nil, they are unavailable.
	Mirrors Mirrors
	// CheckTier starts or polls a check on a broker, and returns within seconds. If it is nil, that is unavailable.
	CheckTier func(context.Context, health.TierCheckRequest) (apitypes.TierCheck, error)
	// TakeOverTier continues a takeover of the object store on a broker. Without a claim, it changes nothing. If it is
	// nil, that is unavailable.
	TakeOverTier func(context.Context, apitypes.TierTakeoverRequest) (apitypes.TierTakeover, error)
	// MoveLimits applies to moves that are started through this server.
	MoveLimits metadata.MoveLimits
	// Disks asks the brokers about their disks. It is optional.
	Disks func(ctx context.Context) map[ids.BrokerID]placement.Disk
	// Lost returns the brokers that have been down long enough to be replaced. It is optional.
	Lost func() []ids.BrokerID
	// Backup provides the data for backups. It is optional.
	Backup backup.Source
	// Console serves the paths "/" and "/console/..." on the API listener. It is optional.
	Console http.Handler
	// Bootstrap configures ServeBootstrap.
	Bootstrap BootstrapOptions

	// MaxConnections limits the connections of each listener. Excess connections are closed. The default is 1024.
	MaxConnections int
	// WriteTimeout limits the wait for a write to commit to the metadata log. The default is 10 s.
	WriteTimeout time.Duration
	// readyTimeout limits a call to Ready. Tests lower it.
	readyTimeout time.Duration

	// Hosts restricts the host names of requests to the listeners. If it is nil, all are allowed.
	Hosts *httphost.Allowlist

	Logger     *zap.Logger
	Registerer prometheus.Registerer // nil disables metrics
	Now        func() time.Time      // defaults to time.Now
	ClusterNow func() time.Time      // the time by which logins and revocations expire; defaults to Now
	// LatestNow is the clock for new logins and revocations. It is ahead of ClusterNow while the time is uncertain.
	// The default is ClusterNow.
	LatestNow func() time.Time
}

// BootstrapOptions configures the bootstrap listener.
type BootstrapOptions struct {
	// Token is the shared secret that callers must send. Previous is also accepted, to allow rotation. If Token is
	// empty, all requests are rejected.
	Token, Previous string
	// TLS configures the bootstrap listener. If nil, the listener serves plain HTTP.
	TLS *tls.Config
	// APIURL is the API's external base URL, such as "https://felix.example:8443". It prefixes the JWKS URL in
	// responses. If empty, that URL is relative.
	APIURL string
	// DevTokens enables the endpoint that issues tokens for any principal.
	DevTokens bool
	// Developer, if set, is a built-in principal whose development tokens carry DeveloperPermissions. All other
	// principals get only the permissions that their access rules grant.
	Developer            string
	DeveloperPermissions func(tenant string) ([]auth.Permission, error)
}

func (o Options) withDefaults() Options {
	if o.Accounts == nil {
		o.Accounts = func(context.Context, string) ([]apitypes.Account, []string) { return nil, nil }
	}
	if o.Disks == nil {
		o.Disks = func(context.Context) map[ids.BrokerID]placement.Disk { return nil }
	}
	if o.Reports == nil {
		o.Reports = func(context.Context) []health.NodeReport { return nil }
	}
	if o.Usage == nil {
		o.Usage = func(context.Context, string) (metadata.TenantUsage, bool) { return nil, true }
	}
	if o.Lost == nil {
		o.Lost = func() []ids.BrokerID { return nil }
	}
	if o.Ready == nil {
		o.Ready = func(context.Context) error { return nil }
	}
	o.DefaultPartitions = cmp.Or(o.DefaultPartitions, 1)
	o.MaxConnections = cmp.Or(o.MaxConnections, 1024)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 10*time.Second)
	o.readyTimeout = cmp.Or(o.readyTimeout, 2*time.Second)
	o.TokenTTL = cmp.Or(o.TokenTTL, DefaultTokenTTL)
	o.RefreshTokenTTL = cmp.Or(o.RefreshTokenTTL, DefaultRefreshTokenTTL)
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.DefaultReplicationFactor == nil {
		o.DefaultReplicationFactor = func() int { return 1 }
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.ClusterNow == nil {
		o.ClusterNow = o.Now
	}
	if o.LatestNow == nil {
		o.LatestNow = o.ClusterNow
	}
	if o.Access == nil {
		o.Access = access.New(o.Controller, o.Now)
	}
	if o.Providers == nil {
		o.Providers = idp.NewVerifier(idp.Options{}, o.Now)
	}
	if o.Audit == nil {
		o.Audit = audit.New(o.Logger, nil, o.Now)
	}
	return o
}

func (o Options) validate() error {
	switch {
	case o.Controller == nil:
		return errors.New("api: Controller is required")
	case o.Verifier == nil:
		return errors.New("api: Verifier is required")
	case o.Bootstrap.Developer != "" && o.Bootstrap.DeveloperPermissions == nil:
		return errors.New("api: Bootstrap.Developer requires Bootstrap.DeveloperPermissions")
	case o.Bootstrap.Token == "" && o.Bootstrap.Previous != "":
		return errors.New("api: Bootstrap.Previous requires Bootstrap.Token")
	}
	return nil
}
