package access

import (
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func (p *provider) changeIssuer(change func(*metadata.Issuer)) {
	issuer := *p.image.Tenant("t").Issuer(issuerURL)
	change(&issuer)
	p.apply(metadata.PutIssuer{Tenant: "t", Issuer: issuer, Replace: true})
}

func TestTokenWithoutItsGroupsMeetsEveryGroupDenial(t *testing.T) {
	distributed := func(claim string) jwt.MapClaims {
		return jwt.MapClaims{
			"groups": nil, "_claim_names": map[string]string{claim: "src1"},
			"_claim_sources": map[string]any{"src1": map[string]string{"endpoint": issuerURL}},
		}
	}
	for _, tt := range []struct {
		name                    string
		claims                  jwt.MapClaims
		denied, despiteOptional bool
	}{
		{"other groups", nil, false, false},
		{"empty list", jwt.MapClaims{"groups": []string{}}, false, false},
		{"no claim", jwt.MapClaims{"groups": nil}, true, false},
		{"another distributed claim", distributed("address"), true, false},
		{"distributed claim", distributed("groups"), true, true},
		{"hasgroups", jwt.MapClaims{"groups": nil, "hasgroups": true}, true, true},
		{"numbers", jwt.MapClaims{"groups": []int{1}}, true, true},
		{"object", jwt.MapClaims{"groups": map[string]string{}}, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newEmptyFixture(t).addProvider("")
			core, logs := observer.New(zap.WarnLevel)
			p.UseLogger(zap.New(core))
			const readC, mayReadC = "kafka.read kafka-topic:t/c", "kafka.read:kafka-topic:t/c"
			const readD, mayReadD = "kafka.read kafka-topic:t/d", "kafka.read:kafka-topic:t/d"
			p.addRules(subjectPrincipal, readA, readB, readC)
			p.addRules(auth.GroupSubject(issuerURL, "contractors"), "deny "+readA, readD)
			p.addRules("role:limited", "deny "+readB)
			p.assign(auth.GroupSubject(issuerURL, "interns"), "role:limited")
			p.addRules(auth.GroupSubject(issuerURL+"/other", "guests"), "deny "+readC)
			p.assign(auth.GroupSubject(issuerURL+"/other", "guests"), "role:guest")
			p.addRules("role:guest", "deny "+readC)
			id, err := p.verify(tt.claims)
			p.check(err)
			expect := func(denied bool) {
				t.Helper()
				p.expectAllowed(id, mayReadA, !denied)
				p.expectAllowed(id, mayReadB, !denied)
				p.expectAllowed(id, mayReadC, true)
				p.expectAllowed(id, mayReadD, false)
				current, _ := id.Current()
				note, optionHelps := current.Grants.Note(), denied && !tt.despiteOptional
				if strings.Contains(note, issuerURL) != denied || strings.Contains(note, "--groups-optional") != optionHelps {
					t.Errorf("the note is %q", note)
				}
				if logged := logs.TakeAll(); len(logged) > 1 || (len(logged) == 1) != denied {
					t.Errorf("logged %v", logged)
				}
			}
			expect(tt.denied)
			p.changeIssuer(func(i *metadata.Issuer) { i.GroupsOptional = true })
			expect(tt.despiteOptional)
			p.changeIssuer(func(i *metadata.Issuer) { i.GroupsClaim, i.GroupsOptional = "", false })
			expect(false)
		})
	}
}

func TestSignInWithoutGroupsDoesNotShareThePermissionsOfOneWithAnEmptyList(t *testing.T) {
	p := newEmptyFixture(t).addProvider("")
	p.addRules(subjectPrincipal, readA)
	p.addRules(auth.GroupSubject(issuerURL, "contractors"), "deny "+readA)
	for _, groups := range []any{[]string{}, nil, []string{}} {
		id, err := p.verify(jwt.MapClaims{"groups": groups})
		p.check(err)
		p.expectAllowed(id, mayReadA, groups != nil)
	}
}

// Release 0.3.0 did not record whether the provider had sent the claim.
func TestEarlierTokenMeetsEveryGroupDenialOnlyIfItListsNoGroup(t *testing.T) {
	p := newEmptyFixture(t).addProvider("")
	p.addRules("p", readA)
	p.addRules(auth.GroupSubject(issuerURL, "contractors"), "deny "+readA)
	for _, groups := range [][]string{nil, {"devs"}} {
		id, err := p.Identify("t", "p", auth.Origin{Issuer: issuerURL, Groups: groups})
		p.check(err)
		p.expectAllowed(id, mayReadA, groups != nil)
	}
}
