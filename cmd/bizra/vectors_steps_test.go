package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/shell"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/vectors"
)

// stepClaim is what a step says that it does.
type stepClaim struct {
	Type    string `json:"operation_type"`
	Effects []effect.Effect
}

// stepVector is a case of steps.json. The Python client's tests read the same file.
type stepVector struct {
	Name  string
	Given struct {
		stepClaim
		Operation string
		Input     any
	}
	Signed stepClaim
	Reason string
}

func (v *stepVector) action() client.Action {
	return client.Action{
		Operation:   v.Given.Operation,
		Type:        v.Given.Type,
		Input:       v.Given.Input,
		Effects:     v.Given.Effects,
		Description: "A step of a test.",
	}
}

// commandLine returns the arguments of `session step`, or those of `submit` if no option can express the input.
func (v *stepVector) commandLine(id string) (args []string, stdin string) {
	action := v.action()
	args = []string{"session", "step", id, "--operation", action.Operation, "--description", action.Description}
	if action.Type != "" {
		args = append(args, "--type", action.Type)
	}
	for _, e := range action.Effects {
		args = append(args, "--effect", strings.Join(e.Words(), ":"))
	}

	switch input := action.Input.(type) {
	case string:
		return append(args, "--input", input), ""
	case map[string]any:
		if command, isText := input["command"].(string); isText && len(input) == 1 {
			return append(args, "--command", command), ""
		}
	}

	payload := must(action.Transition(id, session.Computing, session.Active))
	return []string{"submit"}, fmt.Sprintf(`{"action":%q,"data":%s}`, payload.Action, payload.Data.AppendCanonical(nil))
}

func TestClientsSignTheSameEffects(t *testing.T) {
	check.E2E(t)

	var file struct{ Cases []stepVector }
	vectors.Load(t, "steps.json", &file)
	if len(file.Cases) == 0 {
		t.Fatal("steps.json has no cases")
	}

	ctx := t.Context()
	node := must(nodetest.Start(ctx))
	defer node.Stop()
	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()

	keyFile := filepath.Join(t.TempDir(), "agent.key")
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_NODE", node.URL)
	cli := func(stdin string, args ...string) []byte {
		var out, errOut bytes.Buffer
		if code := run(ctx, args, strings.NewReader(stdin), &out, &errOut); code != exitOK && code != exitDenied {
			t.Fatalf("bizra %v: exit code %d: %s", args, code, &errOut)
		}
		return out.Bytes()
	}

	// Only this first proof names the agent. Both clients must then find the name of the key.
	cli("", "keygen", "--out", keyFile)
	cli("", "session", "open", "first", "--key", keyFile, "--agent-id", "planner")
	sender := client.Sender{Key: must(pci.LoadKey(keyFile)), Effects: shell.Effects}

	clients := map[string]func(id string, v *stepVector) (*client.Receipt, error){
		"go": func(id string, v *stepVector) (*client.Receipt, error) {
			recorder := must(region.OpenSession(ctx, id, sender))
			return recorder.Do(ctx, v.action(), func(context.Context) error { return nil })
		},
		"cli": func(id string, v *stepVector) (receipt *client.Receipt, err error) {
			cli("", "session", "open", id, "--key", keyFile)
			args, stdin := v.commandLine(id)
			err = json.Unmarshal(cli(stdin, append(args, "--key", keyFile)...), &receipt)
			return receipt, err
		},
	}
	for name, submit := range clients {
		var digests []string
		for i, v := range file.Cases {
			receipt, err := submit(fmt.Sprint(name, i), &v)
			if receipt == nil {
				t.Fatalf("%s, %s: got the error %v, want a receipt", name, v.Name, err)
			}
			digests = append(digests, receipt.Digest)
		}

		// The bundles come last, so that they wait for one certificate only.
		for i, v := range file.Cases {
			bundle := must(certificate.ParseBundle(must(region.Bundle(ctx, digests[i], true))))
			entry := must(fsm.ParseEntry(bundle.Entry.Data))
			data := entry.Envelope.Payload.Data
			signed := stepClaim{Type: data.At("operation_type").String(), Effects: effect.ReadList(pci.ReadObject(data))}
			if reason := entry.Outcome.Reason; !reflect.DeepEqual(signed, v.Signed) || reason != v.Reason {
				t.Errorf("%s, %s: signed %#v and got %q, want %#v and %q",
					name, v.Name, signed, reason, v.Signed, v.Reason)
			}
		}
	}
}
