package fsm

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// ParseProof parses a signed envelope, or a bare payload with the given claims. It checks no signature.
func ParseProof(text []byte, claims Claims) (action string, data pci.Value, _ Claims, err error) {
	if text, _, err = attachment.Split(text); err != nil {
		return "", data, claims, err
	}

	v, err := pci.Parse(text, pci.Limits{BytesMax: 2 * pci.EnvelopeBytesMax})
	if err != nil {
		return "", data, claims, err
	}
	if _, signed := v.Get("payload"); signed {
		env, err := pci.Inspect(text)
		if err != nil {
			return "", data, claims, err
		}
		own := Claims{Ihsan: env.Metadata.IhsanScore, SNR: env.Metadata.SNRScore, PolicyHash: env.Payload.PolicyHash}
		own.Sender = env.Sender.AgentID
		return env.Payload.Action, env.Payload.Data, own, nil
	}

	o := pci.ReadObject(v)
	action = o.Text("action", 128)
	data, _ = o.Any("data")
	if data.Kind() != pci.ObjectKind {
		o.Failf(`data is missing or not an object: a bare payload is {"action": …, "data": {…}}`)
	}

	o.OptionalText("state_hash", 64)
	return action, data, claims, o.Done()
}
