package cli

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

// source is the origin of a setting, in order of increasing priority.
type source int

const (
	fromDefault source = iota
	fromContext
	fromEnvironment
	fromFlag
)

func sourceOf(flagged bool, envValue, contextValue string) source {
	switch {
	case flagged:
		return fromFlag
	case envValue != "":
		return fromEnvironment
	case contextValue != "":
		return fromContext
	}
	return fromDefault
}

const fallbackAnnotation = "felixctl/control-fallback"

// WithControlFallback marks the subcommands of a Kafka command as able to work through the control API alone.
func WithControlFallback(parent *cobra.Command) *cobra.Command {
	for _, c := range parent.Commands() {
		c.Annotations = map[string]string{fallbackAnnotation: "true"}
	}
	return parent
}

// pairControl sets a.Control and a.ControlOnly. Brokers and a control API are assumed to belong to one cluster only if
// their addresses have the same source. Otherwise "topic delete -b other:9092" could delete a stream of the context.
func (a *App) pairControl(cmd *cobra.Command, server ServerKind, env environ, c ContextSettings) {
	control := &App{Proc: a.Proc, Settings: a.Settings}
	control.mergeSources(cmd, ControlServer, c)
	flagged, hasFallback := cmd.Flags().Changed, cmd.Annotations[fallbackAnnotation] != ""
	url := sourceOf(flagged("controlplane-url"), env["FELIX_CONTROLPLANE_URL"], c["controlplane_url"])
	token := sourceOf(flagged("controlplane-token") || flagged("controlplane-token-file"),
		env["FELIX_CONTROLPLANE_TOKEN"]+env["FELIX_CONTROLPLANE_TOKEN_FILE"], "")
	brokers := sourceOf(flagged("brokers"), env["FELIX_BROKERS"], c["brokers"])
	sameIdentity := true
	if server == KafkaServer {
		address := env["FELIX_KAFKA_BROKERS"]
		if url != fromEnvironment { // beside a control API URL, FELIX_BROKERS names the native listener
			address += env["FELIX_BROKERS"]
		}
		brokers = sourceOf(flagged("brokers"), address, c["kafka_brokers"])
		// Without SASL, the listener chooses the tenant, and would ignore the context's user.
		anonymous := c["kafka_security"] == securityPlaintext || c["kafka_security"] == securityTLS
		otherTenant := cmp.Or(control.Tenant, DevelopmentTenant) != DevelopmentTenant
		hasIdentity := otherTenant || c["user"] != "" || c["login_file"] != ""
		sameIdentity = !anonymous || !hasIdentity
	}
	prefersControl := max(url, token) > brokers || !sameIdentity
	a.Control, a.ControlOnly = nil, false
	switch {
	case server == ControlServer:
		a.Control = control
	case brokers > url:
	case hasFallback && prefersControl:
		a.Control, a.ControlOnly = control, true
	case brokers == url && sameIdentity && control.HasCredential(auth.AudienceControlPlane):
		a.Control = control
	}
}

// Listeners returns the settings for each listener that a native command may use. At least one is not nil. As in
// pairControl, two addresses belong to one cluster only if they have the same source.
func (a *App) Listeners(cmd *cobra.Command) (kafka, native *App, err error) {
	env, flagged := parseEnviron(a.Proc.Environ), cmd.Flags().Changed("brokers")
	nativeSource := sourceOf(flagged, env["FELIX_BROKERS"], a.Context["brokers"])
	kafkaSource := sourceOf(flagged, env["FELIX_KAFKA_BROKERS"]+env["FELIX_BROKERS"], a.Context["kafka_brokers"])
	hasCredential := a.HasCredential(auth.AudienceBroker)
	if hasCredential && nativeSource >= kafkaSource {
		native = a
	}
	if nativeSource > kafkaSource {
		return nil, a, nil
	}
	kafka = &App{Proc: a.Proc, Settings: a.Settings}
	kafka.pairControl(cmd, KafkaServer, env, a.Context)
	err = kafka.ApplyContext(cmd, KafkaServer, a.Context)
	if err == nil && kafka.Tenant == "" && hasCredential && !a.isDevelopmentIdentity(cmd.Context()) {
		// Without SASL the listener chooses the tenant, which may have another topic of the same name.
		err = UsageErrorf("the Kafka listener would ignore your tenant and user: set kafka_security to use SASL")
	}
	if err != nil && native != nil {
		return nil, native, nil
	}
	return kafka, native, err
}

func (a *App) isDevelopmentIdentity(ctx context.Context) bool {
	tokens, err := a.TokenProvider(auth.AudienceBroker)
	if err != nil || a.User != "" || a.LoginFile != "" {
		return false
	}
	token, err := tokens.Token(ctx)
	if err != nil {
		return false
	}
	tenant, err := a.ResolveTenant(token)
	return err == nil && tenant == DevelopmentTenant
}
