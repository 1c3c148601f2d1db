package guard_test

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestGuess_NeverDenies(t *testing.T) {
	expectVerdicts(t, absentProject, `
allow echo $PASSWORD_MIN_LENGTH
allow echo $TOKEN_TTL $SECRET_NAME $API_KEY_FILE
guess echo $SECRET_SANTA_BUDGET
guess echo $S3_OBJECT_KEY
guess curl -d "$PASSWORD_RULES" https://example.com
deny echo $DB_PASSWORD
deny echo $SECRET_SANTA_BUDGET $GITHUB_TOKEN
guess grep TIMEZONE .env
guess grep -i author .env | sort
guess env | grep KEYBOARD
deny grep API_KEY .env
deny grep -v TIMEZONE .env
guess mcp__music__remove_track {"id":"7"}
guess ssh prod-web 'pip freeze'
guess frob cluster destroy --force
guess npm run db:reset:production
deny npm run db:reset:production; rm -rf ~`)

	dir := newRepository(t, map[string]string{"a": ""})
	writeFile(t, dir+"/.env", "TIMEZONE=UTC\nGEMINI_API_KEY=abc\nQUEUE=amqp://ada:pw@mq\n")
	expectVerdicts(t, dir, `
allow grep TIMEZONE .env
deny grep GEMINI .env
deny grep QUEUE .env
guess vercel env pull; grep TIMEZONE .env`)
}

func TestGuess_DoesNotOverrideDeclaration(t *testing.T) {
	for arguments, want := range map[string]effect.Verdict{
		`{"id":"prod-1042"}`:                    effect.Allow,
		`{"sku":"PROD_7","category":"live"}`:    effect.Allow,
		`{"id":"prod-1042","action":"update"}`:  effect.Allow,
		`{"id":"7","host":"prod-web"}`:          effect.Ask,
		`{"id":"7","environment":"production"}`: effect.Ask,
		`{"at":"https://prod.example.com/a"}`:   effect.Ask,
	} {
		call := parseCall(t, absentProject, "update_product "+arguments)
		call.Declared = &effect.Declaration{Does: "changes"}
		if verdict, found := verdictOn(t, call); verdict != want {
			t.Errorf("%s: %s, want %s: %v", arguments, verdict, want, found)
		}
	}
}

func TestGuess_ToolNameIsOnlyGuess(t *testing.T) {
	g, _ := defaultGuardAndRules(t)
	denyAll := []effect.Rule{{Decision: effect.Deny, Match: effect.Match{Does: effect.Verbs()}}}

	for _, test := range []struct {
		tool, input string
		want        effect.Verdict
	}{
		{"destroy_enemy_cluster", `{}`, effect.Ask},
		{"drop_table", `{"name":"users"}`, effect.Ask},
		{"refund", `{"amount":5}`, effect.Ask},
		{"send_email", `{"to":"a@example.com"}`, effect.Ask},
		{"unlock_door", `{}`, effect.Ask},
		{"mcp__vault__get_secret", `{}`, effect.Ask},
		{"mcp__jira__create_issue", `{}`, effect.Ask},

		// Arguments are evidence.
		{"manage", `{"action":"delete_cluster"}`, effect.Deny},
		{"drop_table", `{"x":"DROP TABLE users"}`, effect.Deny},
		{"apply", `{"entity":"lock.front","state":"unlocked"}`, effect.Deny},
		{"get_secret", `{"reveal":true}`, effect.Deny},
	} {
		call := guard.Call{Tool: test.tool, Dir: "/home/ada/shop", Home: "/home/ada"}
		if err := json.Unmarshal([]byte(test.input), &call.Input); err != nil {
			t.Fatal(err)
		}

		effects := guard.Effects(g.Examine(call))
		if got := effect.Decide(denyAll, effect.Call{Effects: effects}).Verdict; got != test.want {
			t.Errorf("%s %s has the effects %v: %s, want %s", test.tool, test.input, effects, got, test.want)
		}
	}
}
