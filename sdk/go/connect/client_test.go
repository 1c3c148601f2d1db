package connect_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

// test/sdk/test_submit.py runs this client and those of the other languages against a region.
func TestClient_ReturnsUndecidedProofForRetry(t *testing.T) {
	bodies := make(chan []byte, 8)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- bytes.TrimSpace(body)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer node.Close()

	t.Setenv(connect.InvitationEnv, "bz1 is not used, because the options name nodes")
	opts := connect.ClientOptions{Nodes: []string{node.URL, node.URL}, AgentID: "ada", RetriesMax: 1}
	agent, err := connect.NewClient(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()

	payload, err := client.OpenPayload("s")
	if err != nil {
		t.Fatal(err)
	}
	proof, err := client.Complete(payload, agent.Sender, client.Context{Region: "eu"})
	if err != nil {
		t.Fatal(err)
	}

	_, err = agent.Submit(t.Context(), proof)
	undecided, isUndecided := errors.AsType[*connect.UndecidedError](err)
	if !isUndecided {
		t.Fatalf("got %v, want an UndecidedError", err)
	}
	if undecided.Proof != proof {
		t.Errorf("the error has the proof %p, want the submitted one, %p", undecided.Proof, proof)
	}
	check.ErrorIs(t, err, connect.ErrUnreachable)
	if !strings.HasSuffix(err.Error(), "Submit the same proof again") {
		t.Errorf("the error %q lacks the advice to resubmit", err)
	}
	if len(bodies) != 2 {
		t.Fatalf("the nodes got %d requests, want 2", len(bodies))
	}
	check.Equal(t, <-bodies, proof.Submission())
	check.Equal(t, <-bodies, proof.Submission())
}

func TestNewClient_RejectsInvalidEnvironment(t *testing.T) {
	type env = map[string]string
	withheld := connect.Withhold("an invitation")
	file := filepath.Join(t.TempDir(), "file")
	check.NoError(t, os.WriteFile(file, nil, 0o600))

	for want, c := range map[string]struct {
		env  env
		opts connect.ClientOptions
	}{
		"no region is configured":              {},
		"BIZRA_NODE is empty or not a URL":     {env: env{"BIZRA_NODE": ""}},
		"BIZRA_INVITATION is empty":            {env: env{connect.InvitationEnv: "", "BIZRA_NODE": "http://node"}},
		"BIZRA_INVITATION: ":                   {env: env{connect.InvitationEnv: file}},
		"omit Key, AgentID and Token":          {env{connect.InvitationEnv: withheld}, connect.ClientOptions{Token: "t"}},
		"BIZRA_OUTBOX to a writable directory": {env: env{connect.InvitationEnv: withheld, connect.OutboxEnv: file}},
		connect.ErrNotJoined.Error():           {env: env{connect.InvitationEnv: withheld, connect.OutboxEnv: t.TempDir()}},
		"ftp://node":                           {opts: connect.ClientOptions{Nodes: []string{"ftp://node"}}},
	} {
		t.Run(want, func(t *testing.T) {
			clearEnvironment(t)
			for name, value := range c.env {
				t.Setenv(name, value)
			}
			if _, err := connect.NewClient(t.Context(), c.opts); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

// clearEnvironment unsets the variables that select a region, and returns an empty home directory.
func clearEnvironment(t *testing.T) (home string) {
	t.Helper()
	for _, name := range []string{connect.InvitationEnv, "BIZRA_NODE"} {
		t.Setenv(name, "")
		check.NoError(t, os.Unsetenv(name))
	}
	home = t.TempDir()
	t.Setenv(userhome.Env, home)
	return home
}

// A crash of `bizra up` can leave its socket behind.
func TestNewClient_ReportsStaleSocketAsUnreachable(t *testing.T) {
	check.NoError(t, os.WriteFile(filepath.Join(clearEnvironment(t), userhome.FileSocket), nil, 0o600))
	_, err := connect.NewClient(t.Context(), connect.ClientOptions{RetriesMax: -1})
	check.ErrorIs(t, err, connect.ErrUnreachable)

	agent := check.Must(connect.NewClient(t.Context(), connect.ClientOptions{AgentID: "ada", RetriesMax: -1}))
	defer agent.Close()
	_, err = agent.Open(t.Context(), "s")
	check.ErrorIs(t, err, connect.ErrUnreachable)
	if _, isUndecided := errors.AsType[*connect.UndecidedError](err); isUndecided {
		t.Errorf("got %v, but no proof was sent", err)
	}
}
