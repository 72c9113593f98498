package production

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	asShop = " --user shop --secret-file shop.secret"
	asOld  = " --user shop --secret-file old.secret"

	installOnHosts = `for d in */node-?; do [[ $d = felix-config/* ]] || install -D -m 600 -t "${d%/*}/etc/felix" "$d"/*; done`
)

// readGuide returns a guide with the addresses of the test's hosts.
func readGuide(t *testing.T, name string) string {
	text, err := os.ReadFile("../../docs/guides/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "10.0.0.", netns.Subnet)
}

// codeBlocks returns the guide's code blocks in one language.
func codeBlocks(guide, language string) (blocks []string) {
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(guide, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

func TestProductionGuide(t *testing.T) {
	steps, clients := codeBlocks(readGuide(t, "production.md"), "sh"), readGuide(t, "clients.md")
	properties := codeBlocks(clients, "properties") // for kcat, Java and the schema registry
	grantSchemas := regexp.MustCompile("felixctl user grant shop --schema-writer [^`]+").FindString(clients)
	compatDir := harness.ModuleDir() // before newSite changes the working directory
	all := strings.Join(steps, "")
	if len(steps) != 8 || strings.Count(all, "\n") > 12 || regexp.MustCompile("(?i)dev|insecure|FELIX_").MatchString(all) {
		t.Fatalf("want 8 steps with at most 12 commands and no development switch:\n%s", all)
	}
	// compat/deploy runs the steps that need root and systemd. Here, an unprivileged user runs the unit's command.
	const serve = "felix serve --config /etc/felix/felix.yml"
	generate, connect, addUser := steps[1]+installOnHosts, steps[3], steps[4]
	rotate, finish, revoke := steps[5], steps[6], steps[7]

	s := newSite(t)
	s.run(generate)
	s.serve(serve, hosts...)
	s.run(connect + "rm */etc/felix/admin.hash")
	s.eventually("felixctl schema ls")
	s.run(addUser)
	s.awaitSecret(asShop)
	s.checkLeastPrivilege(properties[0])
	s.checkRegistryAccess(compatDir, grantSchemas, properties[2])
	application := slices.Concat(s.startNative(), s.startKafka())
	s.expectProgress(application)

	s.renewCertificates(generate)
	s.run("cp shop.secret old.secret; " + rotate)
	s.awaitSecret(asShop)
	s.awaitSecret(asOld)
	s.run(finish)
	s.expectLockedOut(asOld)
	s.expectProgress(application)

	s.run(revoke)
	s.expectLockedOut(asShop)
	s.expectStopped(application)

	s.check(netns.Run("ip link set " + hosts[0] + " down"))
	s.check(s.nodes[hosts[0]].Kill())
	s.eventually("felixctl context validate --timeout 2s")
	s.check(netns.Run("ip link set " + hosts[0] + " up"))
	s.recoverAdmin(serve)
}

// awaitSecret waits until every node accepts a credential.
func (s *site) awaitSecret(credential string) {
	for _, ip := range hosts {
		s.eventually("felixctl topic list --brokers " + ip + credential)
	}
}

func (s *site) expectLockedOut(credential string) {
	s.expectRejected("felixctl pub --protocol native orders x" + credential)
	s.expectRejected("felixctl topic list" + credential)
}

func (s *site) checkLeastPrivilege(properties string) {
	s.run("felixctl stream create payroll; felixctl pub --protocol native orders from-native" + asShop)
	s.run(`echo "` + strings.ReplaceAll(properties, "SECRET", "$(cat shop.secret)") + `" > kcat.conf`)
	s.run("echo from-kcat | timeout 60 kcat -F kcat.conf -P -t orders")
	for _, read := range []string{"timeout 60 kcat -F kcat.conf -C -t orders -e", "felixctl sub --protocol native orders --exit" + asShop} {
		s.eventually(read + " > read; grep from-native read; grep from-kcat read")
	}
	for _, command := range []string{
		"pub --protocol native payroll x", "sub --protocol native payroll --exit", "consume payroll --exit", "topic delete orders --yes", "user create x", "node ls",
	} {
		s.expectRejected("felixctl " + command + asShop)
	}
}

// checkRegistryAccess checks that the grant lets Confluent's client register only the application's schemas.
func (s *site) checkRegistryAccess(compatDir, grant, properties string) {
	s.run(`echo "` + strings.ReplaceAll(properties, "SECRET", "$(cat shop.secret)") + `" > registry.properties`)
	register := func(subject string) error {
		out, err := exec.CommandContext(s.Context(), "java", "-cp", compatDir+"/.cache/schemas/*",
			compatDir+"/production/Registry.java", "registry.properties", subject).CombinedOutput()
		if err != nil {
			return fmt.Errorf("register %s: %w\n%s", subject, err, out)
		}
		return nil
	}
	s.run(grant)
	s.await(func() error { return register("orders-value") })
	if err := register("payroll-value"); err == nil || !strings.Contains(err.Error(), "40301") {
		s.Fatalf("got %v for another application's subject, want error code 40301", err)
	}
}

func (s *site) renewCertificates(generate string) {
	s.run(generate)
	for ip, node := range s.nodes {
		s.check(syscall.Kill(node.PID(), syscall.SIGHUP))
		s.await(func() error {
			log, err := os.ReadFile(node.LogPath)
			if n := strings.Count(string(log), "certificate reloaded"); n != 3 {
				return errors.Join(err, fmt.Errorf("%s reloaded %d of the client, API and peer certificates", ip, n))
			}
			return nil
		})
	}
}

// expectStopped waits until each worker has failed or, because some clients retry forever, no longer makes progress
// while the administrator writes to every shard.
func (s *site) expectStopped(workers []*worker) {
	total := func() (n int64) {
		for _, w := range workers {
			n += w.count.Load()
		}
		return n
	}
	s.await(func() error {
		before := total()
		s.run("seq -f %g:x 30 | felixctl pub --protocol native orders --key-delim :; felixctl consume orders --exit")
		if total() != before {
			return errors.New("the revoked application is still working")
		}
		return nil
	})
}

// recoverAdmin replaces the administrator's secret through the first node, which must be stopped.
func (s *site) recoverAdmin(serve string) {
	s.run("cp felix-config/admin.secret lost.secret; echo 0123456789abcdef > felix-config/admin.secret")
	s.expectRejected("felixctl node ls")
	s.run("scp felix-config/admin.secret felix@" + hosts[0] + ":/etc/felix")
	s.serve(serve+" --reset-admin --admin-secret-file /etc/felix/admin.secret", hosts[0])
	s.eventually("felixctl node ls; felixctl context validate")
	s.expectRejected("felixctl node ls --secret-file lost.secret")
}
