package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/metadata/mirrorsource"
)

const maxPEMBytes = 256 << 10

// ErrEmptyFlag keeps an unset shell variable from selecting everything or switching TLS off.
var ErrEmptyFlag = errors.New("the value is empty: omit the flag")

// AddSourceFlags registers the flags for a connection to another cluster. The result converts those that were given.
func AddSourceFlags(cmd *cobra.Command) func() (apitypes.MirrorSettings, error) {
	f := cmd.Flags()
	f.String("from", "", "comma-separated `HOST:PORT` addresses of the source's brokers")
	f.Bool("source-tls", false, "connect with TLS, which any certificate file implies")
	f.String("source-ca-file", "", "PEM `file` of CA certificates for verifying the source (default: the system's CAs)")
	f.String("source-cert-file", "", "PEM `file` with a client certificate")
	f.String("source-key-file", "", "PEM `file` with the key of the client certificate")
	f.String("source-mechanism", "", "SASL `mechanism`: "+strings.Join(mirrorsource.Mechanisms(), ", "))
	f.String("source-user", "", "SASL user `name` on the source, or the OAuth client ID")
	f.String("source-secret-file", "", "`file` containing the password of that user, or the OAuth client secret")
	f.String("source-token-url", "", "`URL` of the token endpoint for OAUTHBEARER")
	f.String("source-scope", "", "space-separated `scopes` of the token")
	f.StringArray("source-extension", nil, "OAUTHBEARER extension as `NAME=VALUE` (repeatable)")
	f.Bool("allow-plaintext-password", false, "allow a password, client secret or token to be sent without TLS")
	CompleteFlag(cmd, "source-mechanism", mirrorsource.Mechanisms()...)
	return func() (s apitypes.MirrorSettings, err error) {
		f.Visit(func(flag *pflag.Flag) {
			if problem := setSourceSetting(&s, f, flag.Name, flag.Value.String()); problem != nil {
				err = cmp.Or(err, UsageErrorf("--%s: %v", flag.Name, problem))
			}
		})
		if s.TLS == nil && *cmp.Or(s.CA, new(string))+*cmp.Or(s.Certificate, new(string)) != "" {
			s.TLS = new(true)
		}
		return s, err
	}
}

// setSourceSetting applies one flag. Files are read here, because the server never opens a file that a request names.
func setSourceSetting(s *apitypes.MirrorSettings, f *pflag.FlagSet, name, value string) (err error) {
	var list []string
	switch name {
	case "from":
		list, err = ParseSeeds(value, KafkaPort)
		s.Addresses = &list
	case "source-tls":
		s.TLS = new(value == "true")
	case "source-ca-file":
		s.CA, err = readPEM(value)
	case "source-cert-file":
		s.Certificate, err = readPEM(value)
	case "source-key-file":
		s.Key, err = readPEM(value)
	case "source-mechanism":
		s.Mechanism = new(strings.ToUpper(value))
	case "source-user":
		s.User = &value
	case "source-secret-file":
		s.Password, err = ReadSecret(value)
	case "source-token-url":
		s.TokenURL = &value
	case "source-scope":
		s.Scope = &value
	case "source-extension":
		list, err = f.GetStringArray(name)
		s.Extensions = &list
	case "allow-plaintext-password":
		s.AllowPlaintextPassword = value == "true"
	}
	return err
}

func readPEM(path string) (*string, error) {
	if path == "" {
		return nil, ErrEmptyFlag
	}
	text, err := ReadLimited(path, maxPEMBytes)
	if err == nil && len(text) == 0 {
		return nil, fmt.Errorf("%s is empty", path)
	}
	return new(string(text)), err
}

// ReadSecret returns the text of a file without its final line break, or an empty text if path is empty.
func ReadSecret(path string) (*string, error) {
	if path == "" {
		return new(string), nil
	}
	text, err := ReadLimited(path, maxPEMBytes)
	return new(strings.TrimRight(string(text), "\r\n")), err
}
