package govern

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Files in a home that other programs use.
const (
	FileConfig   = "hook.json"
	FileApprover = "approver.key" // encrypted; see package internal/keyfile
	FileReceiver = "otlp.key"     // receiver of the log; it may contain a token, and the guard lets no agent read a key
	FileTeam     = "team.json"    // region that the user has joined
	FileTools    = "tools.yaml"   // declarations of tools
	FileModels   = "models.yaml"  // backends of the gateway

	FileServiceLock = "service.lock" // a service locks it while it runs
)

const (
	filePolicy    = "policy.json"          // the region's
	fileBuiltIn   = "policy-built-in.json" // used until the first contact with a region
	fileSigned    = "signed.json"          // settings that the approver has signed; the thin hook looks for it too
	dirRegion     = "region"               // exists if this machine has its own region
	dirKeys       = "keys"                 // keys of the agents
	dirOutbox     = "outbox"               // records to submit
	dirRejected   = "rejected"             // copies of records that the ledger has only as stand-ins
	dirCounters   = "counters"             // number of each agent's last record
	dirAdmissions = "admissions"           // what the region said last about each agent
	dirPending    = "pending"              // calls without a result
	dirAnswers    = "answers"              // which calls are recorded already
	dirWaiting    = "waiting"              // calls that wait for an approval
	dirStanding   = "standing"             // projects of the standing approvals
	dirSessions   = "sessions"             // newest turn of each CLI session that the journal no longer has
	dirMemory     = "memory"               // summary of the last session in each project, and its remedies
	lockAppend    = "append.lock"
	lockResolve   = "resolve.lock"
	lockDrain     = "drain.lock"
)

// Governor judges and records the calls of a user's agents. It keeps all its state in a folder, the home, which several
// processes may use at the same time.
//
// Begin, Before, After and End are safe for concurrent use, also beside Drain, and always apply the newest settings and
// rules. The other methods use the settings that Open, Configure, Sign or Reload read last. Nothing else may run during
// those that change the settings.
type Governor struct {
	Dir    string
	Config Config // in force: without changes that lack the approver's signature

	signed *signedSettings // nil if the user has no approver key
	seen   *seenSignature
	found  settings // in the files; nil without an approver key
	documents
	owner    string // see [Governor.OwnCalls]
	secret   []byte
	keys     map[string]*pci.PrivateKey // by agent_id; only keys that have no file, see [OpenAlone]
	keysMu   *sync.Mutex
	policies *policyCache
	outbox   *journal

	approved     *approvedCalls
	snapshots    *snapshots
	reservations *reservations
	falseAlarms  *falseAlarms
	live         *Judge // for the rules in force; only in a snapshot

	submitFor time.Duration      // time that a hook may spend on submitting, if no service runs
	askFor    time.Duration      // admissionWithin, except in tests
	recallFor time.Duration      // recallWithin, except in tests
	reached   func(point string) // called by tests at each point where a crash must do no harm
}

// Open opens a home. If there is none, it creates one with the default configuration.
func Open(dir string) (*Governor, error) {
	g := &Governor{
		Dir:          dir,
		seen:         &seenSignature{},
		keys:         map[string]*pci.PrivateKey{},
		keysMu:       &sync.Mutex{},
		policies:     &policyCache{},
		outbox:       newJournal(dir),
		approved:     &approvedCalls{},
		reservations: &reservations{open: map[string]reservation{}},
		snapshots:    &snapshots{settle: settleTime},
		submitFor:    hookDrainFor,
		askFor:       admissionWithin,
		recallFor:    recallWithin,
		reached:      func(string) {},
		falseAlarms:  &falseAlarms{},
	}
	if err := g.readSettings(); err != nil {
		return nil, err
	}
	return g, nil
}

// readSettings reads the configuration, the secret and the signed settings.
func (g *Governor) readSettings() error {
	dir := g.Dir
	text, err := readOwn(filepath.Join(dir, FileConfig))

	// A folder may begin with only a configuration. A secret that has been used is not replaced silently.
	if errors.Is(err, fs.ErrNotExist) || err == nil && missing(filepath.Join(dir, fileSecret)) && missing(filepath.Join(dir, FileLog)) {
		if err := makeHome(dir); err != nil {
			return err
		}
		text, err = readOwn(filepath.Join(dir, FileConfig))
	}

	if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	if g.Config, err = parseConfig(text); err != nil {
		return fmt.Errorf("%s: %w: correct it, or delete it and run `bizra up`", filepath.Join(dir, FileConfig), err)
	}
	if g.secret, err = readSecret(g.path(fileSecret)); err != nil {
		return fmt.Errorf("%w: restore the file from a backup, or run `bizra up`", err)
	}

	g.applySignature()
	if g.signed == nil {
		return g.applyDocuments(g.read(g.Config))
	}
	return nil
}

func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Repair creates what a home lacks. It renames files that are empty or cut off, and returns a sentence about each loss.
func Repair(dir string) (losses []string, err error) {
	h := &Governor{Dir: dir}
	if missing(h.path(fileSecret)) && !missing(h.path(FileLog)) {
		losses = append(losses, h.path(fileSecret)+" was missing, and is new. Only the old one opens the digests of earlier calls.")
	}

	for _, path := range append(h.glob(dirKeys, "*.key"), h.path(FileConfig), h.path(fileSecret)) {
		text, err := readOwn(path)
		if err != nil || !cutOff(path, text) {
			continue // Open reports other faults
		}
		if err := os.Rename(path, path+".damaged"); err != nil {
			return losses, fmt.Errorf("put a damaged file away: %w", err)
		}
		losses = append(losses, fmt.Sprintf("%s was empty or cut off, and is made anew. If you have a backup of it, restore that.", path))
	}

	return losses, makeHome(dir)
}

// cutOff reports whether the text of a configuration, a secret or a key ends too early.
func cutOff(path string, text []byte) bool {
	switch filepath.Base(path) {
	case FileConfig:
		_, err := parseConfig(text)
		return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	case fileSecret:
		return len(text) < 2*secretBytes
	}
	_, err := pci.LoadKey(path)
	return err != nil
}

// makeHome creates a home. Several processes may do this at the same time, because each file is created atomically.
func makeHome(dir string) error {
	for _, sub := range []string{
		"", dirKeys, dirOutbox, dirRejected, dirPending, dirAnswers, dirWaiting, dirStanding, dirSessions, dirMemory,
	} {
		if err := os.MkdirAll(filepath.Join(dir, sub), dirMode); err != nil {
			return fmt.Errorf("make the home of the hooks: %w", err)
		}
	}

	if err := writeOnce(filepath.Join(dir, fileSecret), []byte(randomHex(secretBytes)+"\n")); err != nil {
		return err
	}
	return writeOnce(filepath.Join(dir, FileConfig), Config{}.withDefaults().text()) // last, so that a home with a configuration is complete
}

// Configure changes the configuration for hooks that start later. If the user has an approver key, most changes also
// need [Governor.Sign].
func (g *Governor) Configure(change func(*Config)) error {
	c := g.Config
	change(&c)
	c = c.withDefaults()
	if err := c.Validate(); err != nil {
		return fmt.Errorf("change the configuration: %w", err)
	}
	if err := writeDurably(g.path(FileConfig), c.text()); err != nil {
		return err
	}

	g.Config = c
	g.applySignature()
	return g.Withdraw()
}

func (g *Governor) path(parts ...string) string {
	return filepath.Join(append([]string{g.Dir}, parts...)...)
}

// Connect returns a client for the nodes of the configuration. It sets cfg.URLs.
func (g *Governor) Connect(cfg client.Config) *client.Client {
	cfg.URLs, cfg.UserAgent = g.Config.Nodes, cmp.Or(cfg.UserAgent, "bizra-hook")
	cfg.Keys, cfg.Token = g.Keys, cmp.Or(cfg.Token, tokenFor(cfg.URLs))
	c, err := client.New(cfg)
	if err != nil {
		panic(err) // Open and Configure have checked the URLs
	}
	return c
}

// Keys returns the keys of this machine's agents that can be read.
func (g *Governor) Keys() (keys []pci.Signer) {
	files, _ := os.ReadDir(g.path(dirKeys)) // there is no folder before the first key
	for _, f := range files {
		if key, err := pci.LoadKey(g.path(dirKeys, f.Name())); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// ApproverPath returns the path of the user's approver key; see package internal/keyfile.
func (g *Governor) ApproverPath() string { return g.path(FileApprover) }

// id returns a short name of this home for session ids in the ledger.
func (g *Governor) id() string { return g.keyed("home", "")[:8] }

// keyed returns a digest that only this home can compute. Equal texts have equal digests.
func (g *Governor) keyed(domain, text string) string {
	return hex.EncodeToString(mac(g.secret, []byte("bizra-hook-"+domain+":"+text)))
}

// agentName returns the form of [Call.Agent] in agent_ids and in the log.
func agentName(agent string) string {
	name := cmp.Or(plainName(agent), "agent")

	// The id is in each envelope, so the region would refuse them all.
	if nodeRefuses(name) {
		return "agent-" + keyOf(name)[:8]
	}
	return name
}

// AgentID returns the agent_id for a [Call.Agent], such as "ada-laptop.claude-code".
func (g *Governor) AgentID(agent string) string { return g.Config.Name + "." + agentName(agent) }

// KeyPath returns the path of an agent's key.
func (g *Governor) KeyPath(agentID string) string { return g.path(dirKeys, agentID+".key") }

// Key returns the key of an agent, and creates it if there is none. It reads the file each time, because the user may
// replace a revoked key while the service runs.
func (g *Governor) Key(agentID string) (*pci.PrivateKey, error) {
	g.keysMu.Lock()
	defer g.keysMu.Unlock()

	if key := g.keys[agentID]; key != nil {
		return key, nil
	}

	path := g.KeyPath(agentID)
	key, err := pci.LoadKey(path)
	if errors.Is(err, fs.ErrNotExist) {
		key, err = makeKey(path)
	}
	if err != nil {
		return nil, fmt.Errorf("get the key of %s: %w", agentID, err)
	}
	return key, nil
}

// agentsMax limits the keys that [Governor.AddAgent] creates. Each is a file here, and an agent in the region.
const agentsMax = 100

// AddAgent makes sure that a [Call.Agent] has a key. A door calls it if programs choose their own names.
func (g *Governor) AddAgent(agent string) error {
	id := g.AgentID(agent)
	g.keysMu.Lock()
	defer g.keysMu.Unlock()

	path := g.KeyPath(id)
	if g.keys[id] != nil || !missing(path) {
		return nil
	}
	if n := len(g.glob(dirKeys, "*.key")); n >= agentsMax {
		return fmt.Errorf("%s has the keys of %d agents, which is the limit: name an agent after its program, not after a run or a user", g.path(dirKeys), n)
	}

	_, err := makeKey(path)
	return err
}

// makeKey creates a key file, unless another process was faster, and returns the key in the file.
func makeKey(path string) (*pci.PrivateKey, error) {
	key, err := pci.GenerateKey()
	if err != nil {
		return nil, err
	}
	if err := once(path, key.Save); err != nil {
		return nil, err
	}
	return pci.LoadKey(path)
}
