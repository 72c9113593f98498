package production

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// groupNodes are three controllers and a broker-only node, which gets the logins from them.
var groupNodes = []string{"127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"}

const bobID = "00000000-0000-4000-8000-000000000b0b"

// groupName returns a name that is as long as a UUID.
func groupName(i int) string { return fmt.Sprintf("team-%031d", i) }

// realmWithGroups returns a realm in which anna has 300 groups. The user bob and the service account billing have none.
func realmWithGroups() map[string]any {
	type object = map[string]any
	var groups []object
	var names []string
	for i := range 300 {
		groups, names = append(groups, object{"name": groupName(i)}), append(names, groupName(i))
	}
	user := func(name string) object {
		return object{
			"username": name, "email": name + "@example.com", "firstName": name, "lastName": name, "enabled": true,
			"credentials": []object{{"type": "password", "value": keycloakPassword}},
		}
	}
	anna, bob := user("anna"), user("bob")
	anna["groups"], bob["id"] = names, bobID
	mapper := func(kind string, config object) object {
		config["id.token.claim"], config["access.token.claim"] = "true", "true"
		return object{"name": kind, "protocol": "openid-connect", "protocolMapper": kind, "config": config}
	}
	mappers := []object{
		mapper("oidc-group-membership-mapper", object{"claim.name": "groups", "full.path": "false"}),
		mapper("oidc-audience-mapper", object{"included.client.audience": "felix"}),
	}
	return object{"realm": "acme", "enabled": true, "groups": groups, "users": []object{anna, bob}, "clients": []object{
		{"clientId": "felix", "publicClient": true, "directAccessGrantsEnabled": true, "protocolMappers": mappers},
		{"clientId": "billing", "secret": keycloakPassword, "serviceAccountsEnabled": true, "protocolMappers": mappers},
	}}
}

func TestKeycloakGroupsThroughAnUpgrade(t *testing.T) {
	previous, err := harness.PreviousRelease(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s, awaitKeycloak := startKeycloak(t)
	s.run("felix=" + previous + "; $felix init a@127.0.0.1 b@127.0.0.2 c@127.0.0.3; $felix init d@127.0.0.4")
	for i := range groupNodes {
		s.restartNode(previous, i)
	}
	s.run("felixctl context add production --from felix-config/felixctl.toml --use; felixctl cluster status --wait")
	awaitKeycloak()
	realm, err := json.Marshal(realmWithGroups())
	s.check(err)
	s.writeFile("realm.json", string(realm))
	s.run("kcadm.sh config credentials --server " + keycloakURL + " --realm master --user admin\n" +
		"kcadm.sh create realms -f realm.json")
	service := strings.TrimSpace(s.run("kcadm.sh get users -r acme -q username=service-account-billing -q exact=true " +
		"--fields id --format csv --noquotes 2>/dev/null"))

	const trust = "felixctl issuer add " + keycloakRealm + " --audience felix --groups-claim groups"
	group := func(i int) string { return "group:" + keycloakRealm + "#" + groupName(i) }
	deny := func(i int, topic string) {
		s.run(fmt.Sprintf("felixctl rbac policy add %s kafka-topic:default/%s 'deny kafka.write'", group(i), topic))
	}
	s.run(trust + fmt.Sprintf(`
		for topic in orders payroll invoices audit; do felixctl topic create $topic; done
		for subject in %s $(felixctl issuer principal %[2]s %s) $(felixctl issuer principal %[2]s %[4]s); do
			for topic in orders payroll invoices; do
				felixctl rbac policy add $subject stream:default/default/$topic stream.publish
			done
		done`, group(0), keycloakRealm, bobID, service))
	deny(298, "payroll")
	s.loginWithPassword("anna", "anna-old")
	s.loginWithPassword("bob", "bob-old")
	const all, some = "orders payroll invoices", "orders invoices"
	expect := func(want map[string]string) {
		t.Helper()
		for who, topics := range want {
			s.await(func() error { return s.checkWritableTopics(who, topics) })
		}
	}
	before := map[string]string{"anna-old": some, "bob-old": some, "billing": some}
	expect(before)

	for i := range groupNodes {
		s.restartNode("felix", i)
		s.run("felixctl cluster status --wait")
		if i == 0 { // the nodes of the previous release must accept what this one stores and issues
			s.loginWithPassword("anna", "anna-mixed")
			s.run("felixctl issuer revoke " + keycloakRealm + " other; felixctl issuer revoke " + keycloakRealm + " other")
			before["anna-mixed"] = some
			expect(before)
		}
	}
	expect(before)

	s.run("felixctl features finalize metadata_v4 --yes")
	s.loginWithPassword("anna", "anna")
	s.expectText(s.loginWithPassword("bob", "bob"), "had no groups claim")
	expect(map[string]string{"anna-old": some, "anna": some, "bob-old": some, "bob": some, "billing": some})
	deny(299, "invoices") // the group's first rule
	expect(map[string]string{"anna": "orders", "bob": "orders", "billing": "orders"})

	s.run(trust + " --groups-optional")
	for i := range groupNodes {
		s.restartNode("felix", i)
		s.run("felixctl cluster status --wait")
	}
	expect(map[string]string{"anna": "orders", "bob-old": all, "bob": all, "billing": all})
}

// restartNode starts one of groupNodes with a binary, after stopping it if it runs.
func (s *site) restartNode(binary string, i int) {
	name, ip := string(rune('a'+i)), groupNodes[i]
	if p := s.nodes[name]; p != nil {
		_, err := p.Stop()
		s.check(err)
	}
	s.nodes[name] = s.startProgram(name+".log", fmt.Sprintf(
		"FELIX_DATA_DIR=data-%s FELIX_METRICS_LISTEN=%s:8080 exec %s serve --config felix-config/%[1]s/felix.yml",
		name, ip, binary,
	))
}

// loginWithPassword creates a felixctl configuration, in the directory name, that has a new login of user.
func (s *site) loginWithPassword(user, name string) string {
	s.Helper()
	resp, err := http.PostForm(keycloakRealm+"/protocol/openid-connect/token", url.Values{
		"grant_type": {"password"}, "client_id": {"felix"}, "scope": {"openid"},
		"username": {user}, "password": {keycloakPassword},
	})
	s.check(err)
	var tokens struct {
		ID string `json:"id_token"`
	}
	s.check(json.NewDecoder(resp.Body).Decode(&tokens))
	s.check(resp.Body.Close())
	s.writeFile("id.token", tokens.ID)
	return s.run(fmt.Sprintf(`mkdir %s; alias="felixctl --config %[1]s/felixctl.toml"
		$alias context add production --from felix-config/felixctl.toml --use; $alias login --id-token-file id.token`, name))
}

// checkWritableTopics returns an error unless exactly the topics in want accept writes. who is a name from
// loginWithPassword, which is checked through each node, or the service account, which uses OAUTHBEARER.
func (s *site) checkWritableTopics(who, want string) error {
	s.writeFile("producer.py", rdkafkaProducer)
	s.writeFile("rdkafka.properties", strings.Join([]string{
		"bootstrap.servers=" + groupNodes[3], "security.protocol=SASL_SSL", "ssl.ca.location=" + caFile,
		"sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.method=oidc", "sasl.oauthbearer.client.id=billing",
		"sasl.oauthbearer.client.secret=" + keycloakPassword,
		"sasl.oauthbearer.token.endpoint.url=" + keycloakRealm + "/protocol/openid-connect/token",
	}, "\n"))
	scripts, denial := []string{"$PYTHON producer.py"}, "TOPIC_AUTHORIZATION_FAILED"
	if who != "billing" {
		scripts, denial = nil, "(forbidden)"
		for _, ip := range groupNodes {
			scripts = append(scripts,
				fmt.Sprintf("echo x | felixctl --config %s/felixctl.toml pub --protocol native --brokers %s:5000", who, ip))
		}
	}
	for _, script := range scripts {
		for _, topic := range []string{"orders", "payroll", "invoices", "audit"} {
			out, err := s.try(script + " " + topic)
			if err != nil && !strings.Contains(out, denial) {
				return err
			}
			if (err == nil) != slices.Contains(strings.Fields(want), topic) {
				return fmt.Errorf("%s %s: got %q, but %s may write to %s", script, topic, out, who, want)
			}
		}
	}
	return nil
}
