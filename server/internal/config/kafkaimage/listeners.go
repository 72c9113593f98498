package kafkaimage

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// listeners parses the variables of Kafka's listeners, and applies their defaults.
func (vars kafkaVariables) listeners(bitnami bool) (listen, advertised, protocols syntax.PerListener, _ error) {
	var errs syntax.ErrorList
	parse := func(into *syntax.PerListener, key, separator string, check func(string) error) {
		var err error
		if *into, err = syntax.ParsePerListener(vars[key].value, separator, check); err != nil {
			errs.Addf("%s: %w", vars[key].name, err)
		}
	}
	parse(&listen, "listeners", "://", syntax.CheckAddr)
	parse(&advertised, "advertised.listeners", "://", checkAdvertised)
	parse(&protocols, "listener.security.protocol.map", ":", func(s string) error {
		return syntax.CheckProtocol(strings.ToUpper(strings.TrimSpace(s)))
	})
	host, port := vars["advertised.host.name"], vars["advertised.port"]
	if advertised == nil && (listen == nil || listen.Get("PLAINTEXT") != "" && host.value+port.value != "") {
		if listen == nil {
			listen = syntax.PerListener{{Name: "PLAINTEXT", Value: ":9092"}}
		}
		if host.value == "" && !bitnami { // Bitnami's image advertises the container's name
			host.value = "127.0.0.1"
		}
		addr := net.JoinHostPort(host.value, cmp.Or(port.value, syntax.PortOf(listen.Get("PLAINTEXT"))))
		if err := checkAdvertised(addr); err != nil {
			errs.Addf("%s: %w", strings.TrimSpace(host.name+" "+port.name), err)
		}
		advertised = syntax.PerListener{{Name: "PLAINTEXT", Value: addr}}
	}
	derive := listen == nil // as Confluent's image does
	for _, l := range advertised {
		if derive {
			listen = append(listen, syntax.ListenerValue{Name: l.Name, Value: ":" + syntax.PortOf(l.Value)})
		} else if listen.Get(l.Name) == "" {
			errs.Addf("%s has the listener %s, which %s lacks", vars["advertised.listeners"].name, l.Name,
				vars["listeners"].name)
		}
	}
	return listen, advertised, protocols, errors.Join(errs...)
}

// addListeners converts Kafka's listeners to named listeners, without those of KRaft controllers. It also reads their
// security settings.
func (o *Defaults) addListeners(vars kafkaVariables, environ []string) error {
	listen, advertised, protocols, err := vars.listeners(isBitnami(environ))
	if err != nil {
		return err
	}
	controllers := strings.Split(strings.ToUpper(strings.ReplaceAll(vars["controller.listener.names"].value, " ", "")),
		",")
	var binds, advertises, security, withSASL []string
	for _, l := range listen {
		protocol := strings.ToUpper(strings.TrimSpace(cmp.Or(protocols.Get(l.Name), l.Name)))
		switch kind, known := syntax.SecurityProtocols[protocol]; {
		case kind.TLS:
			return securityError("the Kafka listener " + l.Name + " uses " + protocol)
		case slices.Contains(controllers, l.Name):
			continue
		case !known, kind.Anonymous && protocols.Get(l.Name) == "" && securesUnknownListener(protocols, listen):
			// Assuming PLAINTEXT could open a listener that is meant to be secured.
			return fmt.Errorf("the Kafka listener %s has no protocol: add %[1]s:PLAINTEXT or %[1]s:SASL_PLAINTEXT to "+
				"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", l.Name)
		case kind.SASL:
			withSASL = append(withSASL, l.Name)
		}
		addr, err := withHostname(cmp.Or(advertised.Get(l.Name), l.Value))
		if err != nil {
			return err
		}
		binds, advertises = append(binds, l.Name+"://"+l.Value), append(advertises, l.Name+"://"+addr)
		security = append(security, l.Name+":"+protocol)
	}
	if binds == nil {
		return errors.New(
			"this container has only controller listeners: remove it, because Felix needs no separate controller",
		)
	}
	set := func(key string, entries []string) {
		o.Settings[key] = SourcedValue{strings.Join(entries, ","), openOrigin}
	}
	set("kafka.listeners", append(binds, ToolsListener+"://127.0.0.1:0"))
	set("kafka.advertised_listeners", advertises)
	set("kafka.listener_security_protocol_map", append(security, ToolsListener+":SASL_PLAINTEXT"))
	return errors.Join(checkSecurityVariables(environ, vars, listen, withSASL != nil), o.security.read(withSASL))
}

// checkAdvertised checks an address for clients. Its host may be empty, which stands for the container's name.
func checkAdvertised(addr string) error {
	if err := syntax.CheckAddr(addr); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if host != "" && net.ParseIP(host) == nil && !ids.ValidName(host) || port == "0" {
		return fmt.Errorf("%q is not an address that clients can connect to", addr)
	}
	return nil
}

// ParseAdvertised parses the new addresses of some Kafka listeners: "NAME://host:port,...", or only "host:port" for the
// listener named first. It returns them by the listener's name.
func ParseAdvertised(text, first string) (map[string]string, error) {
	if !strings.Contains(text, "://") {
		text = first + "://" + text
	}
	listeners, err := syntax.ParsePerListener(text, "://", checkAdvertised)
	if err != nil {
		return nil, err
	}
	addrs := map[string]string{}
	for _, l := range listeners {
		host, port, _ := net.SplitHostPort(l.Value)
		if net.ParseIP(host).IsUnspecified() {
			host = "127.0.0.1" // "docker port" prints a wildcard for a port that is published on all of the host's addresses
		}
		addr, err := withHostname(net.JoinHostPort(host, port))
		if err != nil {
			return nil, err
		}
		addrs[l.Name] = addr
	}
	return addrs, nil
}

// withHostname replaces a missing or wildcard host in addr by the name of the container.
func withHostname(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		host, err = os.Hostname()
	}
	return net.JoinHostPort(host, port), err
}
