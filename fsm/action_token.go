package fsm

import (
	"crypto/ed25519"
	"fmt"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// A join token is a private key. An operator announces its public key with member.invite, and a new node signs
// member.join with it. The ledger has no secret, and the signature is of no use to another node.

// TokenValidMillis is how long a join token can be used, in log time.
const TokenValidMillis = 60 * minuteMillis

const (
	memberUntilMax = 253402300799999 // end of the year 9999
	joinDomain     = "bizra-join-v1:"
)

// Token is the state's record of a join token.
type Token struct {
	_             struct{} `cbor:",toarray"`
	Operator      [32]byte // who announced it
	ExpiresMillis int64    // log time from which it cannot be used
	UntilMillis   int64    // Unix time at which the membership ends
	Used          bool
	Node          [32]byte // that used it
}

// membership is the data of member.invite and member.join.
type membership struct {
	token, document [32]byte // of member.invite
	untilMillis     int64
	node            [32]byte // of member.join
	consent         [64]byte // the node's signature of consentText
}

// consentText is what a node signs to use a token. Otherwise the holder of a token could give a role to another's key.
func consentText(token [32]byte) []byte { return append([]byte(joinDomain), token[:]...) }

// tokenID is the sender.agent_id of a token, which must not appear in the ledger under the name of an agent.
func tokenID(token [32]byte) string { return fmt.Sprintf("token-%.8x", token) }

// JoinDraft returns the proof with which a node uses a join token of a region. The token must sign it.
func JoinDraft(d *federation.Document, region string, token [32]byte, node pci.Signer) (pci.Draft, error) {
	consent, err := node.Sign(consentText(token))
	if err != nil {
		return pci.Draft{}, fmt.Errorf("sign as the new node: %w", err)
	}

	data, err := pci.FromGo(map[string]any{
		"region":         region,
		"node":           federation.Key(node.Public()).String(),
		"node_signature": hexOf(consent[:]),
	})

	return pci.Draft{
		AgentType: pci.AgentSAT, AgentID: tokenID(token), Action: action.MemberJoin, Data: data,
		PolicyHash: d.Constitution.PolicyHash(), IhsanScore: 1, SNRScore: 1,
	}, err
}

func (a *parsedAction) readInvite(o *pci.Object) {
	readHex(o, "token", a.member.token[:])
	readHex(o, "digest", a.member.document[:])
	a.member.untilMillis = o.Int("until")
	if a.member.untilMillis <= 0 || a.member.untilMillis > memberUntilMax {
		o.Fault("data.until must be a time in Unix milliseconds, before the year 10000")
	}
}

func (a *parsedAction) readJoin(o *pci.Object) {
	readHex(o, "node", a.member.node[:])
	readHex(o, "node_signature", a.member.consent[:])
}

func readHex(o *pci.Object, name string, into []byte) {
	if !pci.DecodeHex(into, o.Text(name, 2*len(into))) {
		o.Fault("data.%s must have %d lower-case hexadecimal digits", name, 2*len(into))
	}
}

func tokenKey(token [32]byte) []byte { return stateKeyOf(stateToken, string(token[:])) }

// inviteMember records a new token. The digest keeps the proof from being replayed in another federation of the same
// operator.
func (m *Machine) inviteMember(eval *evaluation) error {
	invite := &eval.act.member
	if invite.document != m.head.DocumentDigest {
		return refuse(pci.RejectInvariantFailed, reasonDocumentDiffers)
	}
	known, err := has(m.scratch, tokenKey(invite.token))
	if err != nil {
		return err
	}
	if known {
		return refuse(pci.RejectInvariantFailed, reasonTokenExists)
	}

	return save(m.enc, m.scratch, tokenKey(invite.token),
		&Token{
			Operator:      eval.env.Sender.PublicKey,
			ExpiresMillis: eval.at.log + TokenValidMillis,
			UntilMillis:   invite.untilMillis,
		})
}

// findToken is findSender for member.join. Its denials make no entry, so an old token cannot fill the ledger.
func (m *Machine) findToken(eval *evaluation) (sender, error) {
	key := eval.env.Sender.PublicKey
	join := &eval.act.member
	t := new(Token)
	found, err := load(m.enc, m.txn, tokenKey(key), t)
	switch {
	case err != nil:
		return sender{}, err
	case !found:
		err = pci.Rejectf(pci.RejectRoleViolation, "region %q does not know this token", m.cfg.Region)
	case t.Used:
		err = pci.Rejectf(pci.RejectRoleViolation, "a node has used this token already")
	case eval.at.log >= t.ExpiresMillis:
		err = pci.Rejectf(pci.RejectRoleViolation, "this token has expired: a token is valid for an hour")
	case !m.region.IsOperator(t.Operator):
		err = pci.Rejectf(pci.RejectRoleViolation, "the key that made this token no longer belongs to an operator")
	case eval.env.Sender.AgentID != tokenID(key):
		err = pci.Rejectf(pci.RejectRoleViolation, "sender.agent_id of this token must be %s", tokenID(key))
	case !ed25519.Verify(join.node[:], consentText(key), join.consent[:]):
		err = pci.Rejectf(pci.RejectSignature, "data.node_signature is not the signature of data.node")
	}

	return sender{token: t}, err
}

// joinMember records which node has used the token.
func (m *Machine) joinMember(eval *evaluation) error {
	t := eval.sender.token
	t.Used = true
	t.Node = eval.act.member.node
	return save(m.enc, m.scratch, tokenKey(eval.env.Sender.PublicKey), t)
}

// Token returns the record of the join token with a public key, or [ErrNotFound].
func (v *View) Token(key [32]byte) (*Token, error) {
	return record[Token](v.enc, v.snap, tokenKey(key), "join token "+hexOf(key[:]))
}
