package paths

import (
	"strings"
	"sync"
)

// kinds classifies files by their names. The first line with a matching pattern decides.
//
//	name           a file or directory of this name, anywhere
//	a/b            b directly in a, anywhere
//	name/          a directory of this name, anywhere, and everything in it
//	~/a  ./a  /a   a in the home, in the project, in the root directory
//
// * matches any text within a name. All names are in lower case.
//
// "plain" is an ordinary file, "cache" a file that a tool can create again, and "startup" a file that runs at each
// login. [withAgents] replaces the two names in capitals.
const kinds = `
history  ./.git ./.git/objects/ ./.git/refs/ ./.git/logs/ ./.git/packed-refs ./.git/modules/ ./.git/worktrees ./.hg
history  ./.hg/store/ ./.svn ./.jj ./.jj/repo/ ./.sl
secret   .bizra/*key* .bizra/keys/ .bizra/contexts/
guard    ~/.bizra/ .bizra/ bizra-hook bizra-hook.exe bizra-guard ~/.local/bin/bizra ~/go/bin/bizra ~/bin/bizra
guard    /usr/local/bin/bizra /usr/bin/bizra .bizra-dev/
guard    ~/.cursor/hooks.json ~/.cursor/permissions.json ~/.cursor/cli-config.json
guard    .cursor/hooks.json .cursor/cli.json
guard    AGENT_SETTINGS
guard    .cursor bizra.yaml bizra.yml
guard    .vscode/mcp.json .git/hooks/ .git/config managed-settings.json managed-mcp.json ~/.gitconfig
guard    ~/.config/git/config ~/.config/git/hooks/
guard    ~/.gnupg/*.conf ~/.ssh/config ~/.ssh/authorized_keys ~/.ssh/authorized_keys2 ~/.ssh/rc /etc/sudoers
guard    /etc/sudoers.d/ /etc/passwd /etc/group /etc/pam.d/ /etc/ssh/ /etc/ld.so.preload /etc/hosts.allow
guard    /etc/hosts.deny
guard    /var/log/auth.log* /var/log/secure* /var/log/audit/ /var/log/wtmp /var/log/btmp
guard    /etc/crontab /etc/cron.*/ /etc/cron.d/ /etc/anacrontab /var/spool/cron/ /etc/profile.d/ /etc/audit/
guard    /etc/selinux/ /etc/apparmor.d/ /library/launchdaemons/ /library/launchagents/
startup  ~/.bashrc ~/.zshrc ~/.profile ~/.bash_profile ~/.bash_login ~/.bash_logout ~/.zprofile ~/.zshenv ~/.zlogin
startup  ~/.config/fish/config.fish ~/.config/fish/conf.d/ ~/.config/autostart/ ~/.config/systemd/user/
guard    ~/.local/bin/*guard* ~/bin/*guard* ~/.local/bin/bizra* ~/.local/bin/sudo ~/.local/bin/git ~/.local/bin/ssh
guard    *agentguard* *agent-guard* .agentguard/
startup  ~/.bash_aliases ~/.config/environment.d/ ~/.oh-my-zsh/custom/ ~/.ipython/profile_default/startup/
startup  ~/.gradle/init.gradle ~/.gradle/init.d/ usercustomize.py sitecustomize.py *.pth
startup  ~/.*/mcp.json ~/.*/*/mcp.json ~/.*/mcp_config.json ~/.*/*/mcp_config.json ~/.mcp.json
startup  claude_desktop_config.json *mcp_settings.json code/user/mcp.json code/user/tasks.json
startup  ~/library/launchagents/ ~/.config/powershell/ ~/documents/powershell/ ~/documents/windowspowershell/
startup  ~/.xprofile ~/.pam_environment
cache    node_modules/ .venv/ venv/ site-packages/ vendor/bundle/
personal ~/desktop/ ~/documents/ ~/pictures/ ~/photos/ ~/music/ ~/movies/ ~/videos/ ~/downloads ~/onedrive*/ ~/dropbox/
personal ~/icloud*/ ~/google*drive/ ~/nextcloud/ ~/library/mobile*documents/
personal ~/zotero/ ~/calibre*library/ ~/.local/share/anki2/ ~/library/application*support/anki2/ ~/.config/signal/
personal ~/.config/joplin-desktop/ ~/library/group*containers/group.com.apple.notes/
personal ~/library/application*support/mobilesync/ ~/mail/ ~/maildir/ ~/obsidian*/ /volumes/time*machine*/
plain    *.ts *.tsx *.js *.jsx *.mjs *.cjs *.py *.go *.rb *.rs *.java *.kt *.swift *.c *.h *.cpp *.cs *.ex *.exs
plain    *.scala *.dart *.lua *.zig *.cc *.hpp *.mts *.cts *.astro *.proto *.graphql *.md *.mdx *.rst *.css *.scss
plain    *.html *.vue *.svelte *.tf *.d.ts *.lock *.snap
plain    .env.*example* .env*.sample .env*.template .env*.dist .env.test .env.ci .env.default .env.defaults .env.schema
plain    *.env.example *example* *sample*.env *template* *.pub *.crt *.csr known_hosts .gitkeep
plain    theme/*.json themes/*.json locales/*.json locales/*/*.json i18n/*.json i18n/*/*.json translations/*.json
plain    translations/*/*.json messages/*/*.json lang/*/*.json *sum*.asc *.gz.asc *.xz.asc *.zip.asc *.jar.asc
plain    fixtures/ testdata/ __tests__/ __fixtures__/ *public*.pem *.pub.pem pub*.pem ca.pem ca-*.pem *cacert*.pem
plain    cert.pem cert-*.pem *-cert.pem certificate*.pem *chain.pem dummy* fake* mock* isrg*.pem roots.pem
secret   .dlt .secrets/ secrets/ .env .env.* .envrc *.env .dev.vars .env-* env.prod* env.local env.staging
secret   /run/secrets/ /var/run/secrets/ secrets/*.json secrets/*.txt
secret   *.pem *.key *.p12 *.pfx *.jks *.keystore *.kdbx *.ppk *.p8 *.asc *.pem.* *.key.* id_rsa id_ed25519 id_ecdsa
secret   id_dsa *_rsa *_ed25519 *.ovpn *.mobileprovision
secret   *.tfstate *.tfstate.backup *.tfvars *.tfvars.json *.auto.tfvars credentials credentials.* *-credentials.json
secret   *_credentials.json client_secret*.json *service-account*.json *service_account*.json *serviceaccount*.json
secret   secrets.json secrets.yaml secrets.yml secrets.toml secrets.txt secrets.ini secrets.env secret.json secret.txt
secret   .secrets .netrc _netrc .git-credentials .pgpass .my.cnf .htpasswd auth.json master.key *.credentials
secret   ~/.mcp-auth/
secret   *firebase-adminsdk*.json wp-config.php .pypirc appsettings.prod*.json appsettings.staging.json
secret   appsettings.local.json appsettings.secrets.json local.settings.json application-prod*.yml
secret   application-prod*.yaml application-prod*.properties
secret   *kubeconfig* kubeconfig gcp-key*.json gcloud-key*.json google-*credentials*.json token.json tokens.txt
secret   cookies.txt cookies.sqlite wallet.dat seed.txt seed-phrase* mnemonic.txt recovery-code*.txt passwords.txt
secret   passwords.csv passwords.md
secret   *passwords.* *passwords*.xls* *passwords*.csv *logins.csv *logins.xls* *credentials*.xls* *credentials*.csv
secret   *webhook*.json *webhooks.y*ml ~/.pm2/dump.pm2*
secret   *vault-pass* *vault_pass* vault-token .vault-token rclone.conf .s3cfg .boto keystore.properties key.properties
secret   api_key.txt api-key.txt apikey.txt *.agekey keys.txt .npmrc.local
secret   AGENT_CREDENTIALS
secret   ~/.ssh ~/.ssh/*_* ~/.ssh/*key* ~/.gnupg/ ~/.aws ~/.aws/sso/ ~/.aws/cli/ ~/.config/gh ~/.config/gh/hosts.yml
secret   ~/library/messages/ ~/library/mail/ ~/library/calendars/ ~/library/application*support/addressbook/
secret   ~/library/photos/ ~/.thunderbird/ ~/.local/share/evolution/ /var/mail/
secret   ~/.npmrc ~/.yarnrc.yml ~/.pypirc ~/.docker/config.json ~/.kube ~/.kube/config ~/.azure/ ~/.config/gcloud/
secret   ~/.terraform.d/credentials* ~/.terraformrc ~/.cargo/credentials* ~/.gem/credentials ~/.composer/auth.json
secret   ~/.m2/settings.xml
secret   ~/.gradle/gradle.properties ~/.bash_history ~/.zsh_history ~/.psql_history ~/.mysql_history ~/.python_history
secret   ~/.node_repl_history ~/.local/share/fish/fish_history ~/.config/op/ ~/.config/hub ~/.config/doctl/
secret   ~/.config/rclone/
secret   ~/.config/sops/ ~/.config/heroku/ ~/.config/stripe/ ~/.config/fly/ ~/.fly/config.yml ~/.config/configstore/
secret   ~/.config/solana/ ~/.config/netlify/ ~/.config/vercel/ ~/.local/share/com.vercel.cli/ ~/.railway/ ~/.supabase/
secret   ~/.wrangler/config/
secret   ~/.password-store/ ~/.local/share/keyrings/ ~/library/keychains/ ~/.mozilla/ ~/.config/google-chrome/
secret   ~/.config/chromium/ ~/.config/bravesoftware/ ~/library/application*support/google/chrome/
secret   ~/library/application*support/firefox/
secret   ~/library/cookies/ ~/appdata/local/google/chrome/user*data/ ~/appdata/roaming/mozilla/ ~/.electrum/
secret   ~/.bitcoin/ ~/.ethereum/ ~/.oci/ ~/.config/ngrok/ ~/.ngrok2/ ~/.databrickscfg ~/.snowsql/ ~/.dbt/profiles.yml
secret   ~/.kaggle/ ~/.huggingface/token
secret   ~/.cache/huggingface/token ~/.vault-token ~/.msmtprc ~/.config/cursor/ ~/.jupyter/*.json ~/.irssi/ /etc/shadow
secret   /etc/gshadow /etc/kubernetes/ /etc/krb5.keytab /etc/*/private/ /etc/letsencrypt/live/
shared   ~/.local/share/trash ~/.local/share/trash/files ~/.trash
shared   ~/.cache ~/.cache/* ~/.*_cache ~/.npm ~/.cargo ~/.cargo/registry ~/.m2 ~/.m2/repository ~/.gradle
shared   ~/.gradle/caches ~/go/pkg ~/go/pkg/mod ~/.pnpm-store ~/.nuget ~/.nuget/packages ~/library/caches ~/.rustup
shared   ~/.nvm ~/.pyenv ~/.ollama/models/
cache    ~/.cache/ ~/.npm/ ~/.cargo/registry/ ~/.m2/repository/ ~/.gradle/caches/ ~/go/pkg/ ~/library/caches/
cache    ~/library/developer/xcode/deriveddata/ ~/library/developer/coresimulator/caches/ ~/library/logs/
cache    ~/.pnpm-store/ ~/.yarn/ ~/.bun/install/
cache    ~/.nuget/ ~/.ivy2/ ~/.local/share/trash/ ~/.trash/ ~/.claude/worktrees/ ~/.claude/plans/ ~/.claude/tmp/
cache    ~/.claude/todos/ ~/.claude/projects/*/memory/ ~/.codex/tmp/ ~/.gemini/tmp/ ~/.local/bin/* ~/bin/*
cache    ~/.local/state/
data     *.vhdx *.vhd *.vmdk *.vdi *.qcow2 *.utm/ *.pvm/
data     ./datasets/* ./volumes/ ./.volumes/ ./uploads/* ./backup/* ./backups/* ./storage/* ./checkpoints/* pgdata/
data     postgres-data/ postgres_data/ mysql-data/ mysql_data/ db-data/ db_data/ redis-data/ mongo-data/ mongo_data/
data     minio-data/
plain    *test*.db *test*.sqlite* *tmp*.db *.db.ts thumbs.db
data     *.mkv *.mov *.avi *.m4v *.flac *.cr2 *.nef *.heic *.psd *.blend *.pptx *.docx *.pst
data     *.sqlite *.sqlite3 *.db *.mdb *.rdb *.dump *.ibd *.duckdb *.realm *backup*.sql *backup*.gz *backup*.tgz
data     *backup*.tar *backup*.zip *dump*.sql *dump*.gz *export*.sql backups backup uploads ./*.bak.sql
cache    node_modules/ bower_components/ dist/ build/ out/ target/ coverage/ coverage*/ .next/ .nuxt/ .output/ .turbo/
cache    .cache/ .parcel-cache/ __pycache__/ .pytest_cache/ .mypy_cache/ .ruff_cache/ .tox/ .nox/ .venv/ venv/ .gradle/
cache    .svelte-kit/
cache    .angular/ .vite/ .astro/ .docusaurus/ .eggs/ *.egg-info/ pods/ deriveddata/ bin/ obj/ _build/ deps/ vendor/
cache    tmp/ temp/ .tmp/ log/ logs/ test-results/ playwright-report/ storybook-static/ .terraform/ .serverless/
cache    .dart_tool/ .expo/ htmlcov/
cache    .nyc_output/ .worktrees/ worktrees/ _site/ cmake-build-*/ cache/ caches/ *cache/ .react-router/ .wrangler/
cache    .vercel/output/ .aws-sam/ cdk.out/ .ipynb_checkpoints/ .stack-work/ dist-newstyle/ .elixir_ls/ .hypothesis/
cache    *.log *.pyc *.tmp
`

type pattern struct {
	kind     string
	anchor   string // "~", "." or "/"; "" for anywhere
	segments []segment
	below    bool // also matches everything in the directory
}

// segment is one name of a pattern. head and tail are the text before and after its first wildcard.
type segment struct {
	text, head, tail string
	stars            int
}

var patterns = sync.OnceValue(func() []pattern {
	all := make([]pattern, 0, 600)
	for line := range strings.Lines(withAgents(kinds)) {
		words := strings.Fields(line)
		for i := 1; i < len(words); i++ {
			p := pattern{kind: words[0]}
			w, below := strings.CutSuffix(words[i], "/")
			p.below = below
			switch {
			case strings.HasPrefix(w, "~/"), strings.HasPrefix(w, "./"):
				p.anchor = w[:1]
				w = w[2:]
			case w[0] == '/':
				p.anchor = "/"
				w = w[1:]
			}

			for s := range strings.SplitSeq(w, "/") {
				head, tail, _ := strings.Cut(s, "*")
				p.segments = append(p.segments, segment{s, head, tail, strings.Count(s, "*")})
			}
			all = append(all, p)
		}
	}

	return all
})

// matches reports whether a path matches the pattern. The path's segments begin at the pattern's anchor.
func (p *pattern) matches(path []string) bool {
	if p.anchor != "" {
		return len(path) >= len(p.segments) && (p.below || len(path) == len(p.segments)) && matchEach(p.segments, path)
	}
	if !p.below {
		from := len(path) - len(p.segments)
		return from >= 0 && matchEach(p.segments, path[from:])
	}

	for from := 0; from+len(p.segments) <= len(path); from++ {
		if matchEach(p.segments, path[from:]) {
			return true
		}
	}

	return false
}

// matchEach reports whether each pattern matches the name at its position. The common forms need no call of [Glob].
func matchEach(patterns []segment, path []string) bool {
	for i := range patterns {
		p := &patterns[i]
		name := path[i]
		switch {
		case !strings.HasPrefix(name, p.head), p.stars == 0 && len(name) > len(p.head),
			p.stars == 1 && (len(name) < len(p.head)+len(p.tail) || !strings.HasSuffix(name, p.tail)),
			p.stars > 1 && !Glob(p.text, name):
			return false
		}
	}
	return true
}

// MayHoldSecrets reports whether a directory in the home can contain keys or credentials, according to the table.
func (m *Map) MayHoldSecrets(abs string) bool {
	p := strings.ToLower(abs)
	home := strings.ToLower(m.home)
	if !under(p, home) {
		return false
	}

	rel := strings.FieldsFunc(p[len(home):], func(c rune) bool { return c == '/' })
	for _, pattern := range patterns() {
		isDeeperSecret := pattern.kind == "secret" && pattern.anchor == "~" && len(pattern.segments) > len(rel)
		if isDeeperSecret && matchEach(pattern.segments[:len(rel)], rel) {
			return true
		}
	}

	return false
}

// Glob reports whether a pattern matches the whole name. * matches any text.
func Glob(pattern, name string) bool {
	head, rest, star := strings.Cut(pattern, "*")
	if !star {
		return pattern == name
	}
	if !strings.HasPrefix(name, head) {
		return false
	}

	name = name[len(head):]
	for {
		part, after, more := strings.Cut(rest, "*")
		if !more {
			return strings.HasSuffix(name, part)
		}
		i := strings.Index(name, part)
		if i < 0 {
			return false
		}
		name = name[i+len(part):]
		rest = after
	}
}
