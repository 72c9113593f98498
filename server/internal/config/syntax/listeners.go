package syntax

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/ids"
)

// PerListener is a setting with one value for each named listener.
type PerListener []ListenerValue

// ListenerValue is the value of one listener.
type ListenerValue struct{ Name, Value string }

// Get returns the value of the named listener, or "".
func (p PerListener) Get(name string) string {
	for _, v := range p {
		if v.Name == name {
			return v.Value
		}
	}
	return ""
}

// CheckProtocol checks the name of a security protocol.
func CheckProtocol(s string) error {
	if _, ok := SecurityProtocols[s]; !ok {
		return fmt.Errorf("%q is not one of SASL_SSL, SSL, SASL_PLAINTEXT, PLAINTEXT", s)
	}
	return nil
}

// SecurityProtocols maps Kafka's security protocols to what they require of a client.
var SecurityProtocols = map[string]struct{ TLS, SASL, Certificates, Anonymous bool }{
	"SASL_SSL":       {TLS: true, SASL: true},
	"SSL":            {TLS: true, Certificates: true},
	"SASL_PLAINTEXT": {SASL: true},
	"PLAINTEXT":      {Anonymous: true},
}

// PortOf returns the port of a listen address, or "" if it is missing or 0.
func PortOf(addr string) string {
	_, port, err := net.SplitHostPort(addr)
	if err != nil || port == "0" {
		return ""
	}
	return port
}

// CheckAddr checks the form host:port.
func CheckAddr(s string) error {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not host:port", s)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 && port != "0" {
		return fmt.Errorf("%q: port %q is not a number from 0 to 65535", s, port)
	}
	return nil
}

// ParsePerListener parses a comma-separated list of name, separator and value. As in Kafka, names ignore case.
func ParsePerListener(s, separator string, check func(string) error) (p PerListener, _ error) {
	for entry := range strings.FieldsFuncSeq(s, func(r rune) bool { return r == ',' }) {
		name, value, ok := strings.Cut(strings.TrimSpace(entry), separator)
		switch name = strings.ToUpper(name); {
		case !ok || name == "" || !ids.ValidNameChars(name):
			return p, fmt.Errorf("%q must start with a listener name and %q", entry, separator)
		case p.Get(name) != "":
			return p, fmt.Errorf("listener %s appears twice", name)
		}
		if err := check(value); err != nil {
			return p, err
		}
		p = append(p, ListenerValue{name, value})
	}
	return p, nil
}
