package install

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/userfile"
)

// UpOptions are the choices for [Up].
type UpOptions struct {
	Yes      bool // change the settings of the agent CLIs without asking
	Terminal bool // the user can reply to prompts
	Observe  bool // deny nothing
	Approver bool // ask for a passphrase, also if the user has declined before
	WrapMCP  bool // wrap the MCP servers of clients that have no hook, without asking
	Memory   bool // add the memory server to the agent CLIs, without asking

	// Keep and Archive are the options of a node with these names. "" leaves each as it is.
	Keep, Archive string

	// Team is a workstation's invitation, or a file that has one. It can also be a multiaddr: a new one of the user's
	// team. "" leaves the records where they go.
	Team   string
	NoTeam bool // send new records to the region of this machine again
}

// UpResult is the state after [Up].
type UpResult struct {
	Home     string   `json:"home"`
	Service  string   `json:"service"` // name of the service manager
	Restarts string   `json:"restarts"`
	Guarded  []string `json:"guarded"`
	Mode     string   `json:"mode"`
	Approver bool     `json:"approver"` // there is a key that can approve calls
	Advice   []string `json:"advice"`
	Memory   bool     `json:"memory,omitempty"` // this run has given the agent CLIs the memory tools

	Sends string `json:"sends"` // which inputs of calls the region gets

	Keep    string `json:"keep,omitempty"` // the days that count, which may be more than the setting
	Archive string `json:"archive,omitempty"`

	MCP  []*agentcli.MCPClient `json:"mcp,omitempty"`
	Team *Membership           `json:"team,omitempty"`

	HooksDisabled []string `json:"-"` // see [Status.HooksDisabled]
	Protected     bool     `json:"-"` // settings need the approver's signature
	Changed       bool     `json:"-"` // the programs or the service are new or have changed
}

// upRun is one run of [Up].
type upRun struct {
	*installation
	UpOptions
	clis        []governed
	changed     bool
	hadRegion   bool          // before this run
	approver    pci.Signer    // if the user has typed its passphrase in this run
	move        *teamMove     // nil if the records stay in their region
	readdressed *service.Team // with the new address in Team; nil without one
}

// Up puts the user's agent CLIs under governance, and starts the service. It returns nil if the user does not agree.
func Up(ctx context.Context, cfg Config, o UpOptions) (r *UpResult, err error) {
	run := &upRun{installation: &installation{Config: cfg}, UpOptions: o, hadRegion: servicedir.HasRegion(cfg.Dir)}
	if err := run.checkRetention(); err != nil {
		return nil, err
	}
	if run.clis, err = cfg.findGoverned(ctx); err != nil {
		return nil, err
	}

	for _, c := range run.clis {
		if c.fault != nil {
			return nil, c.fault
		}
	}

	if err := run.planTeam(ctx); err != nil {
		return nil, err
	}
	if agreed, err := run.confirmChanges(); err != nil || !agreed {
		return nil, err
	}
	if agreed, err := run.confirmMove(ctx); err != nil || !agreed {
		return nil, err
	}
	if agreed, err := run.confirmRetention(); err != nil || !agreed {
		return nil, err
	}
	if run.Memory, err = run.offerMemory(); err != nil {
		return nil, err
	}

	toWrap, err := run.offerToWrap()
	if err != nil {
		return nil, err
	}

	steps := []func(context.Context) error{
		run.createHomeDir, run.repairAndOpen, run.prepareRegion, run.startService, run.registerAgents,
		run.upgradeConstitution, run.restoreMemories,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	cfg.markSetUp()
	if err := run.changeSettings(ctx, cfg, toWrap); err != nil {
		return nil, err
	}

	// The service finds some damage only after it is ready.
	result, err := run.buildResult(ctx)
	if err := cmp.Or(run.findDamage(), err); err != nil {
		return nil, err
	}
	return result, nil
}

// markSetUp disables local mode for the programs that do not get $BIZRA_HOME, and so would not find this home.
func (h Config) markSetUp() {
	if h.Dir.IsDefault() {
		return
	}

	// A user may have set the variable because the home directory is read-only. Local mode then fails too.
	if err := settings.MarkSetUp(string(h.Dir)); err != nil {
		h.User.Note("Programs without $%s cannot detect this setup: %v", userhome.Env, err)
	}
}

// changeSettings installs the hooks and the memory tools, and wraps the MCP servers of some clients.
func (u *upRun) changeSettings(ctx context.Context, cfg Config, toWrap []*agentcli.MCPClient) error {
	for _, c := range u.clis {
		if err := c.install.Apply(ctx); err != nil {
			return err
		}
	}

	if u.Memory {
		if err := cfg.setMemory(true); err != nil {
			return err
		}
	}

	for _, c := range toWrap {
		if err := c.Wrap(); err != nil {
			return err
		}
	}

	return nil
}

// repairAndOpen opens the installation, unless this run has done that.
func (u *upRun) repairAndOpen(ctx context.Context) (err error) {
	if u.home != nil {
		return nil
	}
	if err := u.repair(); err != nil {
		return err
	}

	u.installation, err = u.open(ctx)
	return err
}

// repair creates what the home lacks. It also forgets an approver whose key is gone, if nothing is guarded: before the
// first run, or after `bizra down`.
func (u *upRun) repair() error {
	idle := (!servicedir.HasRegion(u.Dir) || u.Dir.Has(homedir.Stopped)) && u.Dir.ServicePID() == 0
	if idle && !u.Dir.Has(settings.FileApprover) && (!u.Dir.Has(settings.FileConfig) || u.Approver) {
		signatureErr := settings.ForgetSignature(string(u.Dir))
		keyErr := durable.RemoveIfExists(u.Dir.Path(settings.FileApprover + ".pub"))
		if err := errors.Join(signatureErr, keyErr); err != nil {
			return err
		}
	}

	losses, err := homedir.Repair(string(u.Dir))
	for _, loss := range losses {
		u.User.Note("%s", loss)
	}
	return err
}

// confirmChanges shows which settings will change, and reports whether the user agrees. It does not ask if none will.
func (u *upRun) confirmChanges() (bool, error) {
	var text strings.Builder
	for _, c := range u.clis {
		if c.install.IsEmpty() {
			continue
		}
		var files []string
		for _, path := range c.install.Files() {
			files = append(files, format.Tilde(path))
		}
		fmt.Fprintf(&text, "  %-12s %s\n", c.Title, strings.Join(files, ", "))
	}

	switch {
	case text.Len() == 0 || u.Yes:
		return true, nil
	case !u.Terminal:
		return false, fmt.Errorf("cannot prompt without a terminal; `bizra up` would add its hook to these "+
			"settings:\n%sRun it in a terminal, or confirm with --yes", text.String())
	}

	u.User.Note("bizra will add its hook to your agent CLI settings.\nOther settings are preserved, "+
		"and \"bizra down\" removes the hook.\n%s", strings.TrimSuffix(text.String(), "\n"))
	return u.User.Confirm("Continue?", true)
}

// prepareRegion creates the region of this machine if there is none, and the approver's key if the user wants one.
func (u *upRun) prepareRegion(ctx context.Context) error {
	offered := !u.Yes && !u.hadRegion
	if !u.Dir.Has(settings.FileApprover) && u.Terminal && (u.Approver || offered) {
		if u.home.IsProtected() {
			return settings.ErrOtherApprover
		}
		if agreed, err := u.confirmNewLedger(); err != nil || !agreed {
			return err
		}
		if err := u.createApproverKey(u.Dir.Path(settings.FileApprover)); err != nil {
			return err
		}
	}

	if !servicedir.HasRegion(u.Dir) {
		return u.bootstrapRegion()
	}

	if err := u.findDamage(); err != nil && u.move == nil {
		return err
	}
	return u.replaceOperator(ctx)
}

// confirmNewLedger asks before a new ledger replaces one without an approver. See [upRun.replaceOperator].
func (u *upRun) confirmNewLedger() (bool, error) {
	if !servicedir.HasRegion(u.Dir) {
		return true, nil
	}
	u.User.Note("A ledger's first entry defines who can approve calls, and yours lists no one, " +
		"so bizra will start a new ledger.\nThe old ledger is preserved, and its calls still appear in `bizra log`. " +
		"Your memories are copied.")
	if u.Yes {
		return true, nil
	}
	return u.User.Confirm("Continue?", true)
}

const passphraseTries = 3

// createApproverKey asks for a passphrase and creates the key that signs approvals. If it is empty, it creates none.
func (u *upRun) createApproverKey(path string) error {
	u.User.Note("Choose a passphrase for approving calls.\nYour agents run under your account, " +
		"so without a passphrase they could approve their own calls or weaken your rules.")
	for range passphraseTries {
		first, err := u.User.Passphrase("Passphrase (leave empty to decide later): ")
		if err != nil || len(first) == 0 {
			return err
		}
		if err := keyfile.CheckPassphrase(first); err != nil {
			u.User.Note("%v.", err)
			continue
		}

		second, err := u.User.Passphrase("Passphrase again: ")
		if err != nil {
			return err
		}
		if !bytes.Equal(first, second) {
			u.User.Note("Passphrases do not match.")
			continue
		}

		key, err := keyfile.Create(path, first)
		if err != nil {
			return err
		}
		u.approver = key
		return u.signInitialSettings(key)
	}

	return errors.New("no passphrase was set: run `bizra up` again, and leave the passphrase empty to decide later")
}

// signInitialSettings signs the settings with a new key, and shows those that differ from the defaults.
func (u *upRun) signInitialSettings(key pci.Signer) error {
	rules, err := u.home.Policy()
	if err != nil {
		return err
	}
	if err := u.home.Configure(u.configure); err != nil {
		return err
	}
	changes := u.home.UnsignedChanges(nil)
	u.User.NoteChanges("signed", changes)
	return u.home.Sign(key, rules, changedNames(changes)...)
}

// configure makes the changes of the hooks' configuration that `bizra up` needs.
func (u *upRun) configure(c *settings.Config) {
	c.Nodes = []string{u.Dir.URL()}
	if u.Observe {
		c.Mode = settings.Observe
	}
}

// configureHooks points the hooks to the service. It undoes unsigned changes of their configuration.
func (u *upRun) configureHooks() error {
	if err := u.home.Reload(); err != nil {
		return err
	}

	was := u.home.Config
	next := u.home.Config
	unsigned := u.home.UnsignedChanges(nil)
	u.configure(&next)
	if slices.Equal(was.Nodes, next.Nodes) && was.Mode == next.Mode && !was.Local && len(unsigned) == 0 {
		return nil
	}

	change := func() error { return u.home.Configure(u.configure) }
	nodesSigned := u.home.Accepts(settings.SettingNodes, u.Dir.URL())
	modeSigned := next.Mode != settings.Observe || u.home.Accepts(settings.SettingMode, settings.Observe)
	if !nodesSigned || !modeSigned {
		return u.changeAndSign(u.home, change, settings.SettingNodes, settings.SettingMode)
	}

	u.User.NoteChanges("unsigned, so not active", unsigned)
	return change()
}

// checkRetention checks --keep and --archive before anything changes. Whoever shortens the record must say each time
// where the rest is.
func (u *upRun) checkRetention() error {
	keep, err := retention.ParseKeep(u.Keep)
	if err != nil {
		return usage.Errorf("--keep %q: %w", u.Keep, err)
	}
	if u.Archive, err = retention.ArchivePath(u.Archive); err != nil {
		return err
	}
	return usage.Mark(keep.CheckArchive(u.Archive))
}

// confirmRetention asks the user if --keep or --archive makes the service delete records that it would have kept.
func (u *upRun) confirmRetention() (bool, error) {
	if !u.hadRegion || (u.Keep == "" && u.Archive == "") {
		return true, nil
	}

	// If the settings are damaged, the service keeps everything.
	var was settings.Config
	if home, err := settings.Open(string(u.Dir)); err == nil {
		was = home.Config
	}

	wasKeep, _ := retention.ParseKeep(was.Keep)
	keep, _ := retention.ParseKeep(cmp.Or(u.Keep, was.Keep))
	archive := cmp.Or(u.Archive, was.Archive)
	isShorter := wasKeep <= 0 || keep < wasKeep
	losesArchive := archive == retention.NoArchive && was.Archive != archive
	if keep <= 0 || (!isShorter && !losesArchive) {
		return true, nil
	}

	fate := "permanently, because there is no archive"
	if archive != retention.NoArchive {
		fate = "once the archive " + format.Tilde(archive) + " contains them"
	}
	return u.User.Preview("Delete them?", "From now on, the service will delete records in %v after %v of use: %s.",
		u.Dir, keep, fate)
}

// setRetention saves --keep and --archive. They need the approver's signature, or an agent could delete its record.
func (u *upRun) setRetention() (changed bool, err error) {
	was := u.home.Config
	keep := cmp.Or(u.Keep, was.Keep)
	archive := cmp.Or(u.Archive, was.Archive)
	if keep == was.Keep && archive == was.Archive {
		return false, nil
	}

	change := func() error {
		return u.home.Configure(func(c *settings.Config) {
			c.Keep = keep
			c.Archive = archive
		})
	}
	return true, u.changeAndSign(u.home, change, settings.SettingKeep, settings.SettingArchive)
}

// bootstrapRegion creates the data directory of a region with this machine as the only voter. The approver is its
// operator. Without an approver, nobody keeps the operator's key; see [fileSetupKey].
func (h Config) bootstrapRegion() error {
	// The region is open, because only this user can reach it.
	f, err := setup.NewOpenFederation(homedir.LocalRegion, setup.Topology{Voters: 1}, homedir.LocalRegion)
	if err != nil {
		return err
	}

	f.Document.Regions[0].Logins = nil // their keys are not kept
	f.Document.Regions[0].SingleOwner = true
	if public, chosen, err := h.Dir.Approver(); err != nil {
		return err
	} else if chosen {
		f.Document.Regions[0].Operators = []federation.Key{public}
	}

	next := h.Dir.Path(homedir.Region + ".new")
	err = errors.Join(f.Document.Check(), os.RemoveAll(next), f.WriteFirstDataDir(next), saveSetupKey(f, next))
	if err == nil {
		err = os.Rename(next, h.Dir.Path(homedir.Region))
	}
	if err != nil {
		return fmt.Errorf("create the local region: %w", err)
	}
	return durable.SyncDirs(string(h.Dir))
}

// replaceOperator begins a new ledger if the approver is not an operator of the region. The bootstrap document lists
// the operators. If there was no approver then, nobody has a key that could change the list.
func (u *upRun) replaceOperator(ctx context.Context) error {
	public, chosen, err := u.Dir.Approver()
	if err != nil || (chosen && !u.home.IsApprover(public)) {
		return errors.Join(err, settings.ErrOtherApprover)
	}
	if !chosen {
		return nil
	}

	region := u.Dir.Path(homedir.Region)
	doc, err := userfile.ReadDocument(filepath.Join(region, datadir.FileDocument))
	if err != nil || doc.Regions[0].IsOperator(public) {
		return err
	}

	again := func() error {
		closed := u.Dir.Path(homedir.ClosedRegion + time.Now().UTC().Format("20060102-150405"))
		if err := os.Rename(region, closed); err != nil {
			return fmt.Errorf("move the old ledger: %w", err)
		}
		u.User.Note("Started a new ledger in which you can approve calls. The old ledger is preserved in %s.",
			format.Tilde(closed))
		return u.bootstrapRegion()
	}

	joined, err := service.ReadTeam(u.Dir)
	if err != nil {
		return err
	}
	if joined != nil {
		return again() // the records go to another region
	}
	if err := u.readMemories(ctx); err != nil {
		return err
	}
	if err := u.manager.Stop(ctx); err != nil {
		return err
	}

	_, err = u.moveRecords(ctx, homedir.LocalRegion, homedir.LocalRegion, "", again)
	return err
}

// startService installs the programs and the service, and waits until the service is ready.
func (u *upRun) startService(ctx context.Context) error {
	newer, err := u.installPrograms()
	if err != nil {
		return err
	}
	if err := u.configureHooks(); err != nil {
		return err
	}
	if err := service.CheckTeamSigned(u.Dir); err != nil && u.move == nil {
		return err
	}

	newRetention, err := u.setRetention()
	if err != nil {
		return err
	}
	changed, err := u.manager.Install(ctx)
	if err != nil {
		return err
	}

	u.changed = newer || changed
	switch {
	case u.move != nil:
		return u.moveToTeam(ctx)
	case u.readdressed != nil:
		return u.addAddress(ctx)
	default:
		return u.start(ctx, u.changed || newRetention)
	}
}

func (u *upRun) buildResult(ctx context.Context) (r *UpResult, err error) {
	r = &UpResult{
		Home:      string(u.Dir),
		Service:   u.manager.Name(),
		Guarded:   []string{},
		Mode:      u.home.Config.Mode,
		Approver:  u.Dir.Has(settings.FileApprover),
		Advice:    []string{},
		Protected: u.home.IsProtected(),
		Changed:   u.changed,
		Memory:    u.Memory,
		Sends:     describeSentInputs(u.home),
		Keep:      u.home.Config.Keep,
		Archive:   u.home.Config.Archive,
	}

	for _, c := range u.clis {
		r.Guarded = append(r.Guarded, c.Title)
		if c.off != "" {
			r.HooksDisabled = append(r.HooksDisabled, c.Title+" in this directory: "+c.off)
		}
	}

	var advice string
	r.Restarts, advice = u.manager.Restarts(ctx)
	if advice != "" {
		r.Advice = append(r.Advice, advice)
	}
	if _, err := exec.LookPath("bizra"); err != nil {
		r.Advice = append(r.Advice, fmt.Sprintf("add %s to your PATH so that your shell can find `bizra`",
			format.Tilde(u.Dir.Path(homedir.Programs))))
	}
	if r.MCP, err = u.findMCPClients(); err != nil {
		return nil, err
	}

	if r.Team, err = u.checkMembership(ctx); err != nil {
		return nil, err
	}

	if r.Team == nil {
		u.noteIfClosed(ctx)
	}

	// With a team, the setting does not cover a ledger, so history_days does not count.
	if r.Team == nil && r.Keep != "" {
		u.reportActualRetention(ctx, r)
	}
	return r, nil
}

func (u *upRun) noteIfClosed(ctx context.Context) {
	if status, err := u.client.Status(ctx); err == nil && isClosed(status) {
		u.User.Note("The local region was recovered, and accepts no records until you run:  %s",
			servicedir.ReopenCommand(u.Dir))
	}
}

// describeSentInputs says in a few words which inputs of calls the region gets.
func describeSentInputs(home *homedir.Home) string {
	policy, _ := home.PolicyOrDefault() // `bizra status` reports the error
	switch {
	case policy.SendsInput:
		return "all calls"
	case len(policy.Disclose) == 0:
		return "declared dry runs"
	case slices.EqualFunc(policy.Disclose, settings.DefaultPolicy().Disclose, settings.SameMatch):
		return "payments and declared dry runs"
	default:
		return "calls matching the constitution's disclose setting, and declared dry runs"
	}
}

// reportActualRetention puts the days that the node really keeps into the result, if they are more than the setting.
func (u *upRun) reportActualRetention(ctx context.Context, r *UpResult) {
	status, err := u.client.Status(ctx)
	if err != nil {
		r.Advice = append(r.Advice, "the node did not report its retention period: check it with `bizra status`")
		return
	}

	if kept := retention.Keep(status.Retention.KeepDays); kept > 0 && kept.String() != r.Keep {
		r.Advice = append(r.Advice,
			fmt.Sprintf("--keep %s was raised to %v, the constitution's limits.history_days", r.Keep, kept))
		r.Keep = kept.String()
	}
}
