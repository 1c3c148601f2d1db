package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/test/kit/newfederation"
)

// service is the service of a user who exists only for the benchmark.
type service struct {
	programs string // folder
	home     string // of the user
	pid      int
	agent    string // id; "" until it is registered
	node     http.Client
}

// withService calls use while the service of a new user runs.
func withService(ctx context.Context, o options, use func(*service) error) (err error) {
	s := &service{programs: o.programs}
	if s.home, err = os.MkdirTemp(o.dir, "bench-"); err != nil {
		return fmt.Errorf("make a home: %w", err)
	}
	defer func() {
		s.node.CloseIdleConnections()
		_, stopped := s.bizra(context.WithoutCancel(ctx), "down", "--yes")
		err = errors.Join(err, stopped, os.RemoveAll(s.home))
	}()

	if s.home, err = filepath.Abs(s.home); err != nil {
		return err
	}

	s.node.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.path("node.sock"))
	}}
	if err := s.start(ctx); err != nil {
		return err
	}
	return use(s)
}

// path returns the path of a file in bizra's folder.
func (s *service) path(name string) string { return filepath.Join(s.home, ".bizra", name) }

// start runs `bizra up`. It bootstraps the region beforehand, because a later change of the quotas would need a
// passphrase.
func (s *service) start(ctx context.Context) error {
	law, err := s.bizra(ctx, "constitution", "show", "--default")
	if err != nil {
		return err
	}

	// Digits in front of a quota raise it far above any load.
	raised := strings.NewReplacer(
		"proofs_per_minute: ", "proofs_per_minute: 100",
		"proofs_per_day: ", "proofs_per_day: 100",
		"bytes_per_minute: ", "bytes_per_minute: 100",
		"bytes_per_day: ", "bytes_per_day: 100",
		"open_registration: false", "open_registration: true",
	).Replace(string(law))

	err = errors.Join(
		os.Setenv("HOME", s.home), // the service answers only hooks with the same home
		os.Mkdir(s.path(""), 0o700),
		os.Mkdir(filepath.Join(s.home, "project"), 0o700),
		os.WriteFile(filepath.Join(s.home, "policy.yaml"), []byte(raised), 0o600),
	)
	if err != nil {
		return err
	}

	err = newfederation.Run("--name", "local", "--region-names", "local", "--voters", "1",
		"--constitution", filepath.Join(s.home, "policy.yaml"), "--out", filepath.Join(s.home, "bootstrapped"))
	if err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(s.home, "bootstrapped", "local-1"), s.path("region")); err != nil {
		return err
	}
	if _, err := s.bizra(ctx, "up", "--yes"); err != nil {
		return err
	}

	var status struct{ PID int }
	err = s.ask(ctx, &status, "status")
	s.pid = status.PID
	return err
}

// run runs one of the programs as the user, and returns its output.
func (s *service) run(ctx context.Context, input []byte, program string, args ...string) ([]byte, error) {
	c := exec.CommandContext(ctx, filepath.Join(s.programs, program), args...) //nolint:gosec // the programs that the caller built
	var errOut bytes.Buffer
	c.Dir = s.home
	c.Env = []string{"HOME=" + s.home, "PATH=/usr/bin:/bin"}
	c.Stdin = bytes.NewReader(input)
	c.Stderr = &errOut
	out, err := c.Output()
	if err != nil {
		return out, fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, &errOut)
	}
	return out, nil
}

func (s *service) bizra(ctx context.Context, args ...string) ([]byte, error) {
	return s.run(ctx, nil, "bizra", args...)
}

// ask decodes what a command of bizra prints.
func (s *service) ask(ctx context.Context, into any, args ...string) error {
	out, err := s.bizra(ctx, append(args, "--json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, into)
}

func (s *service) log() []byte {
	text, _ := os.ReadFile(s.path("service.log")) // it only adds to an error
	return text
}

// throughHook sends an event as an agent CLI does.
func (s *service) throughHook(ctx context.Context, event []byte) ([]byte, error) {
	return s.run(ctx, event, "bizra-hook", "--cli", "claude")
}

// throughSocket sends an event as bizra-hook does. Starting that program for each event would take most of the
// processors.
func (s *service) throughSocket(_ context.Context, event []byte) ([]byte, error) {
	a, err := relay.Forward(s.path(""), relay.Caller{CLI: "claude", Parent: os.Getpid()}, event)
	if err != nil {
		return nil, fmt.Errorf("the service did not take an event, perhaps because the machine is busy: %w", err)
	}
	return append(a.Out, a.Err...), nil
}

// outboxEmpty reports whether every record was submitted. It fails if the region has refused one.
func (s *service) outboxEmpty(ctx context.Context) (bool, error) {
	var status struct{ Unsent, Refused int }
	err := s.ask(ctx, &status, "status")
	if status.Refused > 0 {
		err = fmt.Errorf("the region refused %d records; the service's log says:\n%s", status.Refused, s.log())
	}
	return status.Unsent == 0, err
}

// get decodes an answer of the node. It does not use the Go SDK, which fits only the programs of this commit.
func (s *service) get(ctx context.Context, into any, path, query string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://bizra/v1/"+path+"?consistency=stale"+query,
		http.NoBody)
	if err != nil {
		return err
	}

	res, err := s.node.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()

	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		return errors.Join(fmt.Errorf("GET /v1/%s: %s: %.400s", path, res.Status, body), err)
	}
	return json.Unmarshal(body, into)
}

// usage is what agents have added to the ledger. The bytes are those of today's quota.
type usage struct{ entries, bytes int64 }

func (s *service) usage(ctx context.Context) (u usage, err error) {
	// It registers itself with its first call.
	if s.agent == "" {
		var list struct {
			Agents []struct {
				ID string `json:"agent_id"`
			}
		}
		if err := s.get(ctx, &list, "agents", ""); err != nil || len(list.Agents) == 0 {
			return u, err
		}
		s.agent = list.Agents[0].ID
	}

	var agent struct {
		Accepted int64
		Quotas   struct{ Day struct{ Bytes int64 } }
	}
	err = s.get(ctx, &agent, "agents/"+url.PathEscape(s.agent), "")
	return usage{agent.Accepted, agent.Quotas.Day.Bytes}, err
}

// results counts the steps to the state computing in all sessions. Each is a call with its result.
func (s *service) results(ctx context.Context) (n int64, err error) {
	var list struct {
		Sessions []struct {
			Session string
			Nodes   int
		}
	}

	if err := s.get(ctx, &list, "sessions", "&limit=500"); err != nil {
		return 0, err
	}

	for _, session := range list.Sessions {
		for from := 0; from < session.Nodes; {
			var history struct{ Nodes []struct{ State string } }
			path := "sessions/" + url.PathEscape(session.Session) + "/history"
			if err := s.get(ctx, &history, path, fmt.Sprint("&from=", from)); err != nil {
				return 0, err
			}
			for _, node := range history.Nodes {
				if node.State == "computing" {
					n++
				}
			}
			from += max(1, len(history.Nodes))
		}
	}

	return n, nil
}
