package daemon

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/node/internal/webhook"
)

// webhooksMax limits the receivers, because each reads the waiting calls by itself.
const webhooksMax = 64

// webhookReceivers parses the values of --approval-webhook.
func (o *Options) webhookReceivers() (receivers []webhook.Receiver, err error) {
	switch {
	case len(o.webhooks) == 0:
		return nil, nil
	case len(o.webhooks) > webhooksMax:
		return nil, usage.Errorf("--approval-webhook: at most %d receivers are allowed; use *=URL to "+
			"receive all calls", webhooksMax)
	case o.webhookSecret == "":
		return nil, usage.Errorf("--approval-webhook requires --approval-webhook-secret FILE to sign its messages: " +
			"generate one with `openssl rand -base64 32 > FILE`")
	}

	text, err := o.readSecret("approval-webhook-secret", "generate one with `openssl rand -base64 32`")
	if err != nil {
		return nil, err
	}
	secret, err := webhook.ParseSecret(text)
	if err != nil {
		return nil, usage.Errorf("--approval-webhook-secret: %w", err)
	}

	for _, value := range o.webhooks {
		team, address, _ := strings.Cut(value, "=")
		address = userhome.ExpandTilde(address)

		// The URL of a chat is a secret, which should be neither in the list of processes nor in a ConfigMap.
		if filepath.IsAbs(address) {
			content, err := readOptionFile(address, secretBytesMax, "webhook URL", "write the receiver's URL to it")
			if err != nil {
				return nil, fmt.Errorf("--approval-webhook: %w", err)
			}
			address = strings.TrimSpace(string(content))
		}

		receiver := webhook.Receiver{Team: team, URL: address, Secret: secret}
		if err := receiver.Validate(); err != nil {
			return nil, usage.Errorf("--approval-webhook: %w", err)
		}
		receivers = append(receivers, receiver)
	}
	return receivers, nil
}
