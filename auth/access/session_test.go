package access

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

// changeAdmin applies the named change to the administrator. Some changes need a secret.
func (f *fixture) changeAdmin(change, secret string) {
	list, err := NewCredentials(f.image, "t", "admin", secret, time.Now())
	f.check(err)
	f.apply(map[string]metadata.Command{
		"set":    metadata.AlterCredentials{Tenant: "t", Name: "admin", Set: list[1:], Create: true},
		"unset":  metadata.AlterCredentials{Tenant: "t", Name: "admin", Delete: metadata.Mechanisms[1:]},
		"rotate": metadata.AlterCredentials{Tenant: "t", Name: "admin", Add: list},
		"finish": metadata.AlterCredentials{Tenant: "t", Name: "admin", RetireOld: true},
		"cancel": metadata.AlterCredentials{Tenant: "t", Name: "admin", DiscardNew: true},
		"reset":  metadata.CreateUser{User: metadata.User{Tenant: "t", Name: "admin", Credentials: list}, Replace: true},
		"delete": metadata.DeleteUser{Tenant: "t", Name: "admin"},
		"revoke": metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "t", Principal: "user:admin", At: 1}},
	}[change])
}

func TestConnectionSurvivesPasswordChangesUntilARevocation(t *testing.T) {
	for _, tt := range []struct {
		before, after     string // changes before and after the authentication with the password "a"
		connection, token bool   // whether they are still valid
	}{
		{"set=a", "set=a set=a", true, true},
		{"reset=a", "set=a", true, true},
		{"reset=a", "unset", true, true}, // the other mechanism was used
		{"reset=a", "set=b set=c", true, false},
		{"set=a", "set=b rotate=c", true, false},
		{"rotate=a", "finish set=b", true, false},
		{"set=a", "rotate=b cancel set=c", true, false},
		{"rotate=a", "cancel", false, false},
		{"set=a", "unset set=a", false, false},
		{"set=a", "set=b unset set=c", false, false},
		{"set=a", "set=b rotate=c finish", false, false},
		{"set=a", "rotate=b set=c finish", false, false},
		{"set=a", "set=b reset=c", false, false},
		{"set=a", "set=b revoke", false, false},
		{"delete set=a", "delete set=a", false, false},
	} {
		f := newFixture(t)
		apply := func(changes string) {
			for step := range strings.FieldsSeq(changes) {
				change, secret, _ := strings.Cut(step, "=")
				f.changeAdmin(change, secret)
			}
		}
		apply(tt.before)
		connection := f.login("a")
		token, err := f.startSession(connection) // as for a verified token with the same origin
		f.check(err)
		apply(tt.after) // the sessions see only the last image, as on a node that lags
		_, connectionErr := connection.Current()
		_, tokenErr := token.Current()
		if (connectionErr == nil) != tt.connection || (tokenErr == nil) != tt.token {
			t.Errorf("%+v: got %v for the connection and %v for the token", tt, connectionErr, tokenErr)
		}
	}
}
