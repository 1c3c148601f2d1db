package kube

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	voterValidMillis = 7 * 24 * grant.HourMillis // a pod may wait long for a machine or a volume
	testAgentID      = "helm-test"

	forwardedAddress = "/ip4/127.0.0.1/tcp/4420" // of the first pod, through `kubectl port-forward`
)

// admitter gives the pods of a new region their access.
type admitter struct {
	*Setup

	region   string
	operator *operate.Operator
	keyFile  []byte // of the operator
	seed     []byte // see keySeed
	recovery []byte // the recovery key's file
}

// admitAll does all that follows the bootstrap, and marks the setup as finished.
func (s *Setup) admitAll(ctx context.Context, own *login.Context) error {
	key, keyErr := pci.LoadKey(own.Path(keyOperator))
	keyFile, fileErr := os.ReadFile(own.Path(keyOperator))
	seed, seedErr := os.ReadFile(own.Path(keySeed))
	recovery, recoveryErr := os.ReadFile(setup.RecoveryKeyFile(own))
	if err := errors.Join(keyErr, fileErr, seedErr, recoveryErr); err != nil {
		return err
	}

	connection, err := own.Connect(s.Version)
	if err != nil {
		return err
	}
	defer connection.Close()

	region, err := connection.Client(client.Config{})
	if err != nil {
		return err
	}
	defer region.Close()

	operator := &operate.Operator{
		Client:  region,
		Key:     key,
		Logf:    func(format string, args ...any) { s.Log.Info(fmt.Sprintf(format, args...)) },
		Confirm: func(ctx context.Context, digest [32]byte) error { return own.Confirm(ctx, region, digest) },
	}
	a := &admitter{Setup: s, region: own.Region, operator: operator, keyFile: keyFile, seed: seed, recovery: recovery}

	// The read replicas come after the voters, so that their invitation code names three of these.
	steps := []func(context.Context) error{a.addVoters, a.inviteReadReplicas, a.offerLogin, a.addTokens, a.addTestAgent}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}

	s.Log.Info("region created; save the recovery key, log in, and delete the operator's Secret",
		"secret", s.Release+"-"+secretOperator)
	return s.Secrets.Change(ctx, secretRegion, Data{keyComplete: []byte("true")})
}

// deriveSecret derives the secret of a credential from the operator's key. A retry then finds the one that the ledger
// has.
func (a *admitter) deriveSecret(name string) [32]byte {
	mac := hmac.New(sha256.New, a.keyFile)
	mac.Write([]byte("bizra-kubernetes-v1:" + name))
	return [32]byte(mac.Sum(nil))
}

// invite records an invitation unless the ledger has its name, and stores its code under a key.
func (a *admitter) invite(ctx context.Context, invite grant.Invite, key string) (*wire.Grant, error) {
	status, err := a.operator.Client.Status(ctx)
	if err != nil {
		return nil, err
	}
	line, err := connect.NewInvitation(ctx, a.operator, status, invite.Role, nil)
	if err != nil {
		return nil, err
	}

	line.Secret = a.deriveSecret(invite.Name)
	invite.Key = federation.Key(line.Key().Public())
	_, err = a.operator.Client.Grant(ctx, invite.Name)
	if errors.Is(err, wire.ErrNotFound) {
		_, err = a.operator.Invite(ctx, invite)
	}
	if err != nil {
		return nil, err
	}

	invited := &wire.Grant{Name: invite.Name, Key: invite.Key.String()}
	return invited, a.Secrets.Change(ctx, secretInvitations, Data{key: []byte(line.String())})
}

// addVoters compares no fingerprints: whoever reads the namespace's Secrets now has the operator's key anyway.
func (a *admitter) addVoters(ctx context.Context) error {
	var invitations []*wire.Grant
	used := Data{}
	for ordinal := 1; ordinal < a.Voters; ordinal++ {
		name := fmt.Sprintf("%s-%d", a.region, ordinal+1)
		invite := grant.Invite{Name: name, Role: grant.Voter, Max: 1, ValidMillis: voterValidMillis}
		invited, err := a.invite(ctx, invite, a.podName(ordinal))
		if err != nil {
			return err
		}

		invitations = append(invitations, invited)
		used[a.podName(ordinal)] = nil
	}

	var newcomers []wire.Grant
	for _, invited := range invitations {
		a.Log.Info("waiting for voter pod", "voter", invited.Name)
		err := operate.AwaitInvitees(ctx, a.operator.Client, invited, func(newcomer *wire.Grant) error {
			newcomers = append(newcomers, *newcomer)
			return nil
		})
		if err != nil {
			return err
		}
	}

	if _, err := a.operator.Promote(ctx, newcomers, ""); err != nil {
		return err
	}
	return a.Secrets.Change(ctx, secretInvitations, used)
}

// inviteReadReplicas runs even if the release has no read replicas, because the operator's key is offline when it gets
// some.
func (a *admitter) inviteReadReplicas(ctx context.Context) error {
	_, err := a.invite(ctx, grant.Invite{
		Name:        "helm-read-replicas",
		Role:        grant.ReadReplica,
		Reusable:    true,
		ValidMillis: grant.DurationMillisMax,
	}, keyReadReplicas)
	return err
}

// offerLogin stores the invitation code with which a person takes over the operator's keys, and the recovery key beside
// it. The code is no invitation in the ledger, because this Job has ended before somebody could be accepted.
func (a *admitter) offerLogin(ctx context.Context) error {
	status, err := a.operator.Client.Status(ctx)
	if err != nil {
		return err
	}
	line, err := connect.NewInvitation(ctx, a.operator, status, grant.Operator, nil)
	if err != nil {
		return err
	}

	doc, _, err := operate.ActiveDocument(ctx, a.operator.Client)
	if err != nil {
		return err
	}
	region, ok := doc.Region(a.region)
	if !ok {
		return fmt.Errorf("region %s not found in the federation document", a.region)
	}

	forwarded := forwardedAddress + "/p2p/" + p2p.PeerID(region.Voters[0].NodeKey).String()
	line.Addresses = append([]string{forwarded}, line.Addresses...)
	line.Bootstrap = true
	copy(line.Secret[:], a.seed)
	return a.Secrets.Change(ctx, secretOperator, Data{keyLogin: []byte(line.String()), keyRecovery: a.recovery})
}

func (a *admitter) addTokens(ctx context.Context) error {
	var items []grant.Item
	tokens := Data{}
	add := func(key, name string, role grant.Role) {
		token := fmt.Sprintf("bizra_%x", a.deriveSecret(name))
		items = append(items, grant.Item{Name: name, Kind: grant.KindToken, Role: role, Key: grant.HashToken(token)})
		tokens[key] = []byte(token)
	}
	add("agent-token", "helm-agent", grant.Agent)
	add("reader-token", "helm-reader", grant.Reader)
	add("backup-token", wire.BackupReporter, grant.Reader)

	if _, err := a.operator.Grant(ctx, items...); err != nil {
		return err
	}
	return a.Secrets.Change(ctx, secretRegion, tokens)
}

func (a *admitter) addTestAgent(ctx context.Context) error {
	seed := a.deriveSecret(testAgentID)
	key := pci.NewKeyFromSeed(seed)

	_, err := a.operator.Client.Agent(ctx, testAgentID)
	if errors.Is(err, wire.ErrNotFound) {
		agent := operate.Agent{ID: testAgentID, Type: pci.AgentPAT, Owner: testAgentID, Key: key.Public()}
		_, err = a.operator.Do(ctx, operate.RegisterAgent(agent))
	}
	if err != nil {
		return err
	}
	return a.Secrets.Change(ctx, secretRegion, Data{keyTestAgent: fmt.Appendf(nil, "%x", seed)})
}

// Prove opens and closes a session as the agent that [Setup] has registered, and returns the session's name. agent is
// the value of test-agent in the region's Secret. It fails unless the region accepts both proofs.
func Prove(ctx context.Context, region *client.Client, agent string) (string, error) {
	var seed [32]byte
	if !pci.DecodeHex(seed[:], agent) {
		return "", errors.New("the test agent's key is missing: run `helm test` to provide the key")
	}

	sender := client.Sender{Key: pci.NewKeyFromSeed(seed), AgentID: testAgentID}
	tester := &connect.Client{Region: region, Sender: sender}

	// A [client.Recorder] would send nothing for a session without calls.
	opened, err := tester.Open(ctx, testAgentID+"-"+strings.ToLower(rand.Text()))
	if err != nil {
		return "", err
	}
	_, err = tester.Step(ctx, opened, session.Terminated.String(), session.NotReported)
	return opened.Session, err
}
