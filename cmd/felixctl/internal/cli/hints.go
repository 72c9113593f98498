package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
)

// errNoToken is the cause of the error for a command that has no credential.
var errNoToken = errors.New("no token")

// listenerNames names the listener on each default port.
var listenerNames = map[string]string{
	KafkaPort: "Kafka listener", NativePort: "native listener", "8443": "control API", "8081": "schema registry",
	"8082": "HTTP API",
}

// misplacedAddress returns a hint if cmd was given the default port of another listener, or only an address that it
// does not use. It must run before the settings are merged.
func (a *App) misplacedAddress(cmd *cobra.Command, env environ) string {
	brokers := cmp.Or(a.Brokers, env["FELIX_BROKERS"])
	flag, own, example := "--brokers", brokers, defaultNativeBrokers
	switch ServerOf(cmd) {
	case KafkaServer:
		own, example = cmp.Or(a.Brokers, env["FELIX_KAFKA_BROKERS"], brokers), defaultKafkaBrokers
	case ControlServer:
		flag, own, example = "--controlplane-url", cmp.Or(a.ControlURL, env["FELIX_CONTROLPLANE_URL"]), defaultControlURL
	case RegistryServer:
		flag, own, example = "--schema-registry", cmp.Or(a.RegistryURL, env["FELIX_SCHEMA_REGISTRY_URL"]), defaultRegistryURL
	case NativeServer, NoServer:
	}
	portOf := func(addr string) string { return strings.TrimSuffix(addr[strings.LastIndex(addr, ":")+1:], "/") }
	port := portOf(cmp.Or(own, brokers, env["FELIX_KAFKA_BROKERS"]))
	given, needed := listenerNames[port], listenerNames[portOf(example)]
	remedy := fmt.Sprintf("this command needs the %s, as in %s %s", needed, flag, example)
	switch {
	case port == KafkaPort && (cmd.Name() == "produce" || cmd.Name() == "consume"): // they use either listener
		return ""
	case given != "" && given != needed:
		return fmt.Sprintf("%s is the usual port of the %s, but %s", port, given, remedy)
	case own == "" && brokers != "":
		return "--brokers does not apply, because " + remedy
	}
	return ""
}

// AddSettingsHint adds the probable cause to an error that can result from a wrong address or an outdated context.
func (a *App) AddSettingsHint(err error) error {
	status := ExitStatusOf(err)
	// A partition is known to be unavailable only after a broker has responded, so the address is right.
	suspect := status == ExitUnreachable && !errors.Is(err, kafka.ErrUnavailable)
	if response, ok := errors.AsType[*APIError](err); ok {
		suspect = response.Status == http.StatusUnauthorized
	} else if file, ok := errors.AsType[*fs.PathError](err); ok {
		suspect = slices.Contains(slices.Collect(maps.Values(a.Context)), file.Path)
	}
	hint := cmp.Or(a.addressHint, a.contextHint)
	switch {
	case errors.Is(err, errNoToken) && a.addressHint != "":
		return UsageErrorf("%s, and a credential; for a development node, omit the address", a.addressHint)
	case !suspect || hint == "" || strings.Contains(err.Error(), "this command needs"): // see WrongListenerHint
		return err
	}
	return WithMessage(status, err, err.Error()+" ("+hint+")")
}
