package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// securedServer is a node whose second Kafka listener requires SASL. Its user "admin" is an administrator.
type securedServer struct {
	*testServer
	secretFile string
	run        func(status int, line string, parts ...string) runResult // as admin
}

func newSecuredServer(t *testing.T) *securedServer {
	secretFile := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secretFile, []byte("a-long-enough-secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &securedServer{secretFile: secretFile}
	s.testServer = newServer(t, "kafka.listeners=SASL_PLAINTEXT://127.0.0.1:0", "admin.secret_file="+secretFile)
	s.run = s.runAs(t, "admin", s.secretFile)
	return s
}

func (s *securedServer) addr() string {
	return strings.TrimPrefix(s.Addrs().KafkaListeners, "SASL_PLAINTEXT://")
}

func (s *securedServer) runAs(t *testing.T, user, secretFile string) func(int, string, ...string) runResult {
	return runner(t, "--brokers="+s.addr(), "--controlplane-url=http://"+s.Addrs().API, "--user="+user, "--secret-file="+secretFile)
}

// sourceFlags returns the flags with which admin connects to s as a source.
func (s *securedServer) sourceFlags() string {
	return " --from " + s.addr() + " --source-mechanism scram-sha-512 --source-user admin --source-secret-file " + s.secretFile
}

func (s *securedServer) acls(t *testing.T, filter string) (list []string) {
	t.Helper()
	for _, acl := range decode[[]kafka.ACL](t, s.run(cli.ExitOK, "acl ls -o json "+filter)) {
		list = append(list, acl.String())
	}
	return list
}

func TestACLCommandsTakeTheFlagsOfKafkaACLs(t *testing.T) {
	testutil.SlowWithRace(t)
	s := newSecuredServer(t)
	const billing = "--allow-principal billing --producer --consumer --topic invoices --group g"
	s.run(cli.ExitOK, "acl add "+billing)
	s.run(cli.ExitOK, "acl add --deny-principal User:billing --deny-host 10.0.0.0/8 --operation DescribeConfigs "+
		"--topic inv --resource-pattern-type PREFIXED")
	denial := `DENY User:billing to describe_configs on topic "inv" (prefixed) from 10.0.0.0/8`
	for filter, want := range map[string]int{
		"": 6, "--principal billing": 6, "--principal other": 0, "--deny-principal billing": 1, "--allow-principal billing": 5,
		"--topic invoices": 4, "--topic invoices --resource-pattern-type match": 5, "--topic inv": 1, "--operation read": 2,
		"--resource-pattern-type prefixed": 1, "--deny-host 10.0.0.0/8": 1, "--cluster": 0,
	} {
		if got := s.acls(t, filter); len(got) != want {
			t.Errorf("acl ls %s: got %q, want %d", filter, got, want)
		}
	}
	for flags, want := range map[string]string{
		"--allow-principal= --topic t --operation read":                       "empty",
		"--allow-principal a --topic t":                                       "--operation",
		"--allow-principal a --topic t --operation peek":                      "not one of",
		"--deny-principal user:a --topic t --operation read":                  "matches no client",
		"--deny-principal a --deny-host db.example --cluster --operation all": "matches no client",
		"--deny-principal default/a --topic t --operation read":               "matches no client",
		"--deny-principal a --topic default/t --operation read":               "matches no topic",
		"--deny-principal a --topic pay* --operation read":                    "not a wildcard",
		"--allow-principal a --deny-host 10.0.0.1 --topic t --producer":       "requires --deny-principal",
	} {
		s.run(cli.ExitUsage, "acl add "+flags, want)
	}

	s.run(cli.ExitUsage, "acl rm --yes", "specify")
	s.run(cli.ExitUsage, "acl rm --topic= --principal billing --yes", "empty")
	s.run(cli.ExitUsage, "acl rm "+billing, "confirmation required")
	s.run(cli.ExitNotFound, "acl rm --topic inv --yes")
	s.run(cli.ExitOK, "acl rm --principal billing --dry-run", "invoices")
	s.run(cli.ExitOK, "acl rm --force "+billing, "removed 5 ACLs")
	if got := s.acls(t, ""); !slices.Equal(got, []string{denial}) {
		t.Errorf("left: %q", got)
	}

	s.run(cli.ExitOK, `acl add --deny-principal User:a,b --deny-principal CN=c,O=d --group g,"h,i" --operation read`)
	for _, principal := range []string{"a", "b", "User:CN=c,O=d"} {
		if got := s.acls(t, "--principal "+principal); len(got) != 2 || !strings.Contains(got[1], `group "h,i"`) {
			t.Errorf("%s: got %q", principal, got)
		}
	}
}

func TestACLCopyShowsItsPlanAndCanBeRepeated(t *testing.T) {
	testutil.SlowWithRace(t)
	s, source := newSecuredServer(t), newSecuredServer(t)
	source.run(cli.ExitOK, "quota client set --name user=billing --default client-id --producer-byte-rate 1MB")
	source.run(cli.ExitOK, "acl add --allow-principal billing --allow-host 127.0.0.0/8 --producer --topic invoices")
	source.run(cli.ExitOK, "acl add --allow-principal Subject:role:staff --operation all --topic *")
	source.run(cli.ExitOK, "acl add --deny-principal * --deny-principal admin --deny-principal guest --operation delete --topic invoices")
	s.run(cli.ExitOK, "acl add --allow-principal local --operation read --topic other")
	copyACLs := "acl copy" + source.sourceFlags()

	const unusable = " --deny-principal Subject:role:interns --operation read --topic invoices"
	source.run(cli.ExitOK, "acl add"+unusable)
	s.run(cli.ExitRejected, copyACLs+" --yes", "nothing was copied", "role:interns")
	source.run(cli.ExitOK, "acl rm --yes"+unusable)
	s.run(cli.ExitUsage, copyACLs, "confirmation required")
	plan := s.run(cli.ExitOK, copyACLs+" --dry-run", "6 ACLs and 1 client quota would be copied", "role:staff", "User:local",
		`DENY User:* to delete on topic "invoices" binds administrators too`,
		`DENY User:admin to delete on topic "invoices" binds an administrator`, "or a certificate: billing\n")
	if got := s.acls(t, ""); len(got) != 1 || strings.Contains(plan.err, "DENY User:guest") {
		t.Errorf("the target has %q after\n%s", got, plan.err)
	}

	s.run(cli.ExitOK, copyACLs+" --yes", "copied 6 ACLs")
	s.run(cli.ExitOK, "quota client ls", "user=billing,client-id=<default>  1000000")
	s.run(cli.ExitOK, copyACLs, "nothing to copy")

	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("from-kafka\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.run(cli.ExitOK, "user set-password billing --password-file "+password)
	billing := s.runAs(t, "billing", password)
	billing(cli.ExitRejected, "acl ls")
	billing(cli.ExitRejected, copyACLs+" --yes")
	billing(cli.ExitRejected, "user set-password admin --password-file "+password)
	s.run(cli.ExitUnreachable, copyACLs+" --source-secret-file "+password, "rejected the user or password")
	s.run(cli.ExitUsage, copyACLs+" --source-mechanism plain", "--allow-plaintext-password")
	s.run(cli.ExitRejected, "acl copy --from "+newServer(t).Addrs().Kafka, "--skip-acls")
}

func TestACLCopyWarnsOfMissingACLsAndNamesakeAdministrators(t *testing.T) {
	testutil.SlowWithRace(t)
	s, source, open := newSecuredServer(t), newSecuredServer(t), newServer(t)
	source.run(cli.ExitOK, "topic create orders")
	source.run(cli.ExitOK, "user create shop")
	s.run(cli.ExitOK, "user create shop")
	for _, flags := range []string{"--yes", "--dry-run", "--dry-run -o json"} {
		got := s.run(cli.ExitOK, "acl copy "+flags+source.sourceFlags(), "users by name: admin, shop;",
			"no ACL for these topics: orders;", "user admin has the name of an administrator here")
		if strings.Contains(got.err, "user shop has") || strings.Contains(got.err, "set-password") {
			t.Errorf("%s: got %s", flags, got.err)
		}
	}
	open.CreateStream("logs", 1)
	s.run(cli.ExitRejected, "acl copy --from "+open.Addrs().Kafka, "no ACL for these topics: logs;")
}

func TestACLCopyStoresThousandsOfRulesAtOnce(t *testing.T) {
	testutil.Slow(t)
	s, source := newSecuredServer(t), newSecuredServer(t)
	var flags strings.Builder
	for i := range 40 {
		fmt.Fprintf(&flags, " --allow-principal user-%d --topic topic-%[1]d", i)
	}
	source.run(cli.ExitOK, "acl add --operation read,write,describe"+flags.String())
	s.run(cli.ExitOK, "acl copy --yes"+source.sourceFlags(), "copied 4800 ACLs")
	s.run(cli.ExitOK, "acl rm --yes --operation read"+flags.String(), "removed 1600 ACLs")
}

func TestBrokerConfigsAndClientQuotasCanBeSetAndRemoved(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	s.CreateStream("orders", 1)
	run(cli.ExitOK, "cluster config set message.max.bytes=4000000")
	run(cli.ExitOK, "cluster config ls message.max.bytes", "4000000", "set on cluster")
	run(cli.ExitOK, "topic config orders --all", "4000000")
	run(cli.ExitOK, "cluster config reset message.max.bytes")
	run(cli.ExitOK, "cluster config ls message.max.bytes", "default")
	run(cli.ExitUsage, "cluster config set log.retention.ms=1", "confirmation required")
	run(cli.ExitRejected, "cluster config set no.such=1")
	run(cli.ExitNotFound, "cluster config ls no.such")
	run(cli.ExitNotFound, "cluster config reset no.such")

	run(cli.ExitOK, "quota client set --default user --producer-byte-rate 1KiB --consumer-byte-rate 5")
	run(cli.ExitOK, "quota client set --default user --consumer-byte-rate unlimited")
	run(cli.ExitOK, "quota client ls", "user=<default>  1024              -")
	run(cli.ExitUsage, "quota client rm --name user=")
	run(cli.ExitOK, "quota client rm --default user")
	if got := decode[[]kafka.ClientQuota](t, run(cli.ExitOK, "quota client ls -o json")); len(got) > 0 {
		t.Errorf("left: %v", got)
	}
}
