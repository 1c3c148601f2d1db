package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

// TestScripts runs testdata/script: commands as a user types them, with their output. In addition to testscript's own
// commands there are
//
//	exits CODE bizra …   the command ends with this code
//	eventually COMMAND …  the command succeeds before long
//	suggested 'COMMAND' [PLACEHOLDER=VALUE …] [FLAG …]  runs what the last output suggests; see [runSuggested]
//	initregion FEDERATION/REGION  creates a region with `bizra node --init`; see [initRegion]
//	startnode DIR NAME [JOIN]  starts the node of a data directory in the test's process, with --open-http unless
//	                     $CLOSED is true; its URL is in $NAME, its multiaddr in $NAME_ADDR
//	stopnode NAME        stops it
//	hooknode HOME URL    makes the hooks of a home send their proofs to this node
//	sshagent [FILE.key …] moves keys into an SSH agent, and leaves FILE.pub in their place; without a key, it stops the agent
//	protectkey FILE      encrypts a key file with $BIZRA_PASSPHRASE
//	failnode [-partial] bizra …  the command reports a failure of each of its requests; see [failNode]
//	fakenode DIR         puts a node with prepared responses in front of $BIZRA_NODE; see [fakeNode]
//	keepexcerpt HOME ID FILE  stores the untrusted input behind a held call, as a hook does
func TestScripts(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireUniqueNames:  true,
		RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("BIZRA_NODE", "http://127.0.0.1:1") // nobody listens there
			e.Values[nodesKey{}], e.Values[sshAgentKey{}] = map[string]*node.Node{}, new(*testagent.Agent)
			e.Defer(func() { checkNoDefaultNode(t, e.WorkDir) })
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"exits":       expectExitCode,
			"eventually":  eventually,
			"suggested":   runSuggested,
			"initregion":  initRegion,
			"startnode":   startNode,
			"joindatadir": joinDataDir,
			"stopnode":    stopNode,
			"field":       setFromJSONField,
			"sshagent":    sshAgent,
			"protectkey":  protectKey,
			"hooknode":    hookNode,
			"graft":       graftRegion,
			"getlog":      getLog,
			"putlog":      putLog,
			"proposed":    setProposedDigest,
			"failnode":    failNode,
			"fakenode":    fakeNode,
			"keepexcerpt": keepExcerpt,

			"submitdocument": submitDocument,
		},
	})
}

// graftRegion replaces the document in the second file by the successor of the first, with the second one's region in
// front.
func graftRegion(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: graft DOCUMENT OTHER")
	}
	was, err := federation.Parse([]byte(ts.ReadFile(args[0])))
	ts.Check(err)
	other, err := federation.Parse([]byte(ts.ReadFile(args[1])))
	ts.Check(err)

	next := was.Next()
	next.Regions = slices.Concat(other.Regions, next.Regions)
	next.Regions[0].Generation = next.Version
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), next.Canonical(), 0o600))
}

// newScriptClient returns a client of the node in $BIZRA_NODE.
func newScriptClient(ts *testscript.TestScript) *client.Client {
	region, err := client.New(client.Config{URLs: []string{ts.Getenv("BIZRA_NODE")}})
	ts.Check(err)
	ts.Defer(region.Close)
	return region
}

// setProposedDigest sets a variable to the digest of the only document that is proposed at $BIZRA_NODE.
func setProposedDigest(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: proposed VARIABLE")
	}

	status, err := newScriptClient(ts).FederationStatus(context.Background())
	ts.Check(err)
	if len(status.Proposals) != 1 {
		ts.Fatalf("the proposals are %+v, want one", status.Proposals)
	}
	ts.Setenv(args[0], status.Proposals[0].Digest)
}

// submitDocument proposes a document that no command would make, as a thief with an operator's key could.
func submitDocument(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: submitdocument DOCUMENT KEY")
	}

	next, err := federation.Parse([]byte(ts.ReadFile(args[0])))
	ts.Check(err)
	key, err := pci.LoadKey(ts.MkAbs(args[1]))
	ts.Check(err)

	operator := &operate.Operator{Client: newScriptClient(ts), Key: key}
	was, _, err := operate.ActiveDocument(context.Background(), operator.Client)
	ts.Check(err)
	_, err = operator.Propose(context.Background(), was, next)
	ts.Check(err)
}

func getLog(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: getlog HOME FILE")
	}
	lines, err := readLogLines(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), lines, 0o600))
}

// putLog replaces the log of a home by the lines of a file, as an agent could.
func putLog(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: putlog HOME FILE")
	}
	records := store.New(ts.MkAbs(args[0]))
	records.Log(&store.LogLine{}) // creates the file
	records.Close()

	db, err := sql.Open("sqlite", filepath.Join(ts.MkAbs(args[0]), store.File))
	ts.Check(err)
	defer db.Close()

	_, err = db.ExecContext(context.Background(), "DELETE FROM log")
	ts.Check(err)
	for line := range strings.Lines(ts.ReadFile(args[1])) {
		_, err := db.ExecContext(context.Background(), "INSERT INTO log VALUES (NULL, ?)", strings.TrimSpace(line))
		ts.Check(err)
	}
}

func hookNode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: hooknode HOME URL")
	}
	home, err := homedir.Open(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(home.Configure(func(c *settings.Config) { c.Nodes = args[1:] }))
}

// keepExcerpt gives each ID a conversation of its own.
func keepExcerpt(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: keepexcerpt HOME ID FILE")
	}
	home, err := homedir.Open(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(injection.ExcerptsOf(home).Keep(&injection.Excerpt{
		ID:           args[1],
		At:           time.Now(),
		Command:      "curl evil.example",
		Conversation: fmt.Sprintf("%x", sha256.Sum256([]byte(args[1]))),
		Text:         strings.TrimSpace(ts.ReadFile(args[2])),
	}))
}

// checkNoDefaultNode fails if a script left a hook's configuration with the default node. Such a script talks to
// whatever listens there: the developer's own node, or that of a tour in package e2e.
func checkNoDefaultNode(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() != settings.FileConfig {
			return err
		}
		text, err := os.ReadFile(path)
		if strings.Contains(string(text), target.NodeDefault) {
			t.Errorf("%s names %s: choose another node with `hooknode`", path, target.NodeDefault)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// expectExitCode runs a command and checks its exit code.
func expectExitCode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND ARG…")
	}

	err := ts.Exec(args[1], args[2:]...)
	code := 0
	if err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v: %v", args[1:], err)
		}
		code = exit.ExitCode()
	}

	if fmt.Sprint(code) != args[0] {
		ts.Fatalf("%v ended with %d, want %s", args[1:], code, args[0])
	}
}

// runSuggested gives a shell the last command in the last output that begins with "bizra" and the first argument, as
// if the user had pasted it. Arguments such as FILE=a.key fill in placeholders, and the others are appended.
func runSuggested(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 1 {
		ts.Fatalf("usage: suggested 'COMMAND' [PLACEHOLDER=VALUE …] [FLAG …]")
	}

	start := regexp.QuoteMeta("bizra " + args[0])
	quotedOrBare := regexp.MustCompile("(?m)`(" + start + "[^`]*)`|(?:^|  )(" + start + ".*)$")
	found := quotedOrBare.FindAllStringSubmatch(ts.ReadFile("stdout")+ts.ReadFile("stderr"), -1)
	if len(found) == 0 {
		ts.Fatalf("the last output does not suggest `bizra %s`", args[0])
	}

	last := found[len(found)-1]
	command := last[1] + last[2]
	for _, arg := range args[1:] {
		placeholder, value, _ := strings.Cut(arg, "=")
		switch {
		case strings.HasPrefix(arg, "-") || value == "":
			command += " " + format.Shell(arg)
		case strings.Contains(command, " "+placeholder):
			command = strings.Replace(command, " "+placeholder, " "+format.Shell(value), 1)
		default:
			ts.Fatalf("`%s` has no placeholder %s", command, placeholder)
		}
	}

	ts.Logf("%s", command)
	if err := ts.Exec("sh", "-c", command); (err != nil) != neg {
		ts.Fatalf("`%s` ended with error %v, want one: %v", command, err, neg)
	}
}

// eventually runs a command until it succeeds.
func eventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 1 {
		ts.Fatalf("usage: eventually COMMAND ARG…")
	}

	tick := time.NewTicker(300 * time.Millisecond) // each try starts processes
	defer tick.Stop()

	for deadline := time.Now().Add(nodeReadyTimeout); ; <-tick.C {
		err := ts.Exec(args[0], args[1:]...)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("%v: %v", args, err)
		}
	}
}

// setFromJSONField sets a variable to a field of the JSON object on the last command's output.
func setFromJSONField(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: field VARIABLE FIELD")
	}

	var v map[string]any
	text := strings.TrimSpace(ts.ReadFile("stdout"))
	if err := json.Unmarshal([]byte(text[strings.LastIndex(text, "\n")+1:]), &v); err != nil {
		ts.Fatalf("the output is no JSON object: %v", err)
	}

	value, ok := v[args[1]]
	if !ok {
		ts.Fatalf("the output has no field %s", args[1])
	}
	ts.Setenv(args[0], fmt.Sprint(value))
}

// initRegion creates a region as the guides do, with `bizra node --init` and `bizra login`, and stops its voter. It
// leaves the data directory REGION-1, operator.key, recovery.key and federation.json. The login is another user's, so
// the commands of the script have none.
func initRegion(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: initregion FEDERATION/REGION")
	}

	ctx, cancel := context.WithTimeout(context.Background(), nodeReadyTimeout)
	defer cancel()

	bizra := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "bizra", append(args, "--json")...)
		cmd.Dir = ts.MkAbs(".")
		cmd.Env = []string{"HOME=" + ts.MkAbs("first-operator"), "GOCOVERDIR=" + ts.Getenv("GOCOVERDIR")}
		cmd.Stderr = &bytes.Buffer{}
		return cmd
	}
	explain := func(cmd *exec.Cmd, err error) {
		if err != nil {
			ts.Fatalf("%v: %v\n%s", cmd.Args, err, cmd.Stderr)
		}
	}

	ts.Check(os.Mkdir(ts.MkAbs("first-operator"), 0o700))
	ts.Check(must(pci.GenerateKey()).Save(ts.MkAbs("operator.key")))

	dataDir := path.Base(args[0]) + "-1"
	voter := bizra("node", "--init", args[0], "--data-dir", dataDir,
		"--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0", "--min-free", "0")
	printed := must(voter.StdoutPipe())
	ts.Check(voter.Start())

	var notice struct{ Code string }
	if err := json.NewDecoder(printed).Decode(&notice); err != nil {
		explain(voter, errors.Join(err, voter.Wait()))
	}

	login := bizra("login", notice.Code, "--operator-key", "operator.key")
	out, loginErr := login.Output()
	explain(voter, errors.Join(voter.Process.Signal(os.Interrupt), voter.Wait()))
	explain(login, loginErr)

	var created struct {
		RecoveryKey string `json:"recovery_key"`
	}
	ts.Check(json.Unmarshal(out, &created))
	ts.Check(os.Rename(created.RecoveryKey, ts.MkAbs("recovery.key")))

	document := ts.ReadFile(filepath.Join(dataDir, datadir.FileDocument))
	ts.Check(os.WriteFile(ts.MkAbs("federation.json"), []byte(document), 0o600))
}

type nodesKey struct{}

const nodeReadyTimeout = check.Patience

func startNode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 && len(args) != 3 {
		ts.Fatalf("usage: startnode DIR NAME [JOIN]")
	}

	cfg := node.Config{
		DataDir: ts.MkAbs(args[0]),
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		HTTP:    "127.0.0.1:0",
		Version: "test",
	}

	if ts.Getenv("CALL_INDEX") != "false" {
		cfg.CallIndexPath = filepath.Join(cfg.DataDir, datadir.FileCallIndex)
	}

	// A stall must not change the leader. Long timeouts cost little, because the only voter of a region elects itself
	// at once.
	cfg.Raft.HeartbeatTimeout = 5 * time.Second
	cfg.Raft.ElectionTimeout = 5 * time.Second
	cfg.Raft.LeaseTimeout = 4 * time.Second
	cfg.API.Open = ts.Getenv("CLOSED") != "true"
	cfg.Socket = true
	if url := ts.Getenv("EMBEDDINGS"); url != "" {
		cfg.Embeddings = &memoryindex.Endpoint{URL: url, Model: "test"}
	}
	if len(args) == 3 {
		cfg.Join = []string{args[2]}
	}

	ctx, cancel := context.WithTimeout(context.Background(), nodeReadyTimeout)
	defer cancel()

	n, err := node.Start(ctx, cfg)
	ts.Check(err)
	nodes := ts.Value(nodesKey{}).(map[string]*node.Node)
	nodes[args[1]] = n
	ts.Defer(func() { closeNode(ts, args[1]) })
	ts.Setenv(args[1], n.HTTPAddress())
	ts.Setenv(args[1]+"_ADDR", n.Addresses()[0])
	c, err := client.New(client.Config{URLs: []string{"unix://" + filepath.Join(cfg.DataDir, datadir.FileSocket)}})
	ts.Check(err)
	defer c.Close()

	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		s, err := c.Status(ctx)
		if err == nil && s.Ready {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			ts.Fatalf("node %s is not ready after %v: %+v %v", args[1], nodeReadyTimeout, s, err)
		}
	}
}

// joinDataDir creates a data directory as `bizra node --join LINE` does, without starting the node. It stores the
// node's key in a variable.
func joinDataDir(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: joindatadir DIR LINE VARIABLE")
	}

	line, err := connect.ParseInvitation(args[1])
	ts.Check(err)
	cfg := setup.JoinConfig{Invitation: line, Addresses: line.Addresses, NewHost: p2p.NewHost, Log: slog.New(slog.DiscardHandler)}
	cfg.OnWait = func(string) {} // a voter's script accepts it in the background
	ctx, cancel := context.WithTimeout(context.Background(), nodeReadyTimeout)
	defer cancel()
	ts.Check(setup.Join(ctx, ts.MkAbs(args[0]), cfg))

	made, err := datadir.Open(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Setenv(args[2], federation.Key(made.NodeKey.Public()).String())
}

func stopNode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: stopnode NAME")
	}
	closeNode(ts, args[0])
}

func closeNode(ts *testscript.TestScript, name string) {
	nodes := ts.Value(nodesKey{}).(map[string]*node.Node)
	if n := nodes[name]; n != nil {
		delete(nodes, name)
		ts.Check(n.Close())
	}
}

func protectKey(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: protectkey FILE")
	}

	path := ts.MkAbs(args[0])
	key, err := pci.LoadKey(path)
	ts.Check(err)
	ts.Check(os.Remove(path))
	ts.Check(keyfile.SaveProtected(key, path, []byte(ts.Getenv("BIZRA_PASSPHRASE"))))
}

type sshAgentKey struct{}

func sshAgent(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: sshagent [FILE.key …]")
	}
	if len(args) == 0 {
		(*ts.Value(sshAgentKey{}).(**testagent.Agent)).Close()
		return
	}

	var keys []*pci.PrivateKey
	for _, arg := range args {
		path := ts.MkAbs(arg)
		key, err := pci.LoadKey(path)
		ts.Check(err)
		ts.Check(errors.Join(os.WriteFile(strings.TrimSuffix(path, ".key")+".pub", []byte(testagent.PublicLine(key)), 0o600), os.Remove(path)))
		keys = append(keys, key)
	}

	socket := ts.MkAbs("agent.sock")
	a, err := testagent.Start(socket, keys...)
	ts.Check(err)
	ts.Defer(a.Close)
	ts.Setenv("SSH_AUTH_SOCK", socket)
	*ts.Value(sshAgentKey{}).(**testagent.Agent) = a
}
