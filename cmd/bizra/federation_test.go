package main

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

func TestFederationPropose_RotationPreviewNamesLoginAgent(t *testing.T) {
	useEmptyHome(t)
	doc := fsmtest.New(1, 1).Document
	operator := doc.Regions[0].Operators[0].String()
	successor := federation.Key(fsmtest.Key("successor").Public()).String()
	login := wire.Grant{
		Name: "ada", Kind: "key", Role: "operator", State: "active",
		Operator: operator, Agents: []string{"cli-1234"},
	}
	node := serveJSON(t, map[string]any{
		"/v1/status":     wire.Status{Region: "a"},
		"/v1/federation": wire.Federation{Region: "a", Document: doc.Canonical()},
		"/v1/access":     wire.Grants{Grants: []wire.Grant{login}, AsOf: 9},
	})

	// Without --yes, the command stops after the preview.
	var out strings.Builder
	args := []string{
		"federation", "propose", "--node", node,
		"--remove-operator", operator, "--add-operator", successor, "--keep-grants",
	}
	run(t.Context(), args, strings.NewReader(""), &out, &out)
	if want := "ada (with its agent cli-1234)"; !strings.Contains(out.String(), want) {
		t.Errorf("the preview lacks %q:\n%s", want, &out)
	}
}
