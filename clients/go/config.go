package ticketing

// This file has a client's settings. It reads them from the environment and from files, and checks them for New.
// input.go parses the text of those variables and files. Printing a Config hides its auth token, with one exception:
// see Secret.

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
)

const (
	// AddressesMax is the most addresses that a client can have.
	AddressesMax = 16
	// devAddresses are those of `ticketing dev`.
	devAddresses = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227"
)

// A Config has the settings of a client. Printing, logging or encoding it hides its token. Below an unexported field, fmt
// shows a token that you assigned yourself, so keep a *Config there.
type Config struct {
	// Addresses are those of all nodes, each as host:port and spelled as in the cluster's own configuration. No
	// other address is dialled unless the client follows the leader.
	Addresses []string
	// AuthToken is the secret that clients and servers share. It is used byte for byte. ConfigFromEnv sets it to a
	// placeholder, which stands for the loaded token in this Config and its copies.
	AuthToken Secret
	// TLS turns TLS on, unless it is nil.
	TLS *tls.Config
	// FollowLeader lets the client dial a leader that a node names, so one address is enough. A client that verifies TLS
	// does that by default. Without TLS, an attacker on the path can then decide where the client connects.
	FollowLeader bool
	// Logger receives all messages. If it is nil, warnings about locks, watches, runs and dead connections go to the
	// standard logger. Nothing else is logged then, such as a new connection or the skip of a successful run.
	Logger Logger
	// TokenFile has the auth token in its first line that is neither blank nor a comment. Surrounding whitespace and
	// quotes are removed. It is read if AuthToken is empty, and again after each refusal.
	TokenFile string
	// CAFile has the trusted authorities as PEM. It turns TLS on, and is read again after a failed certificate check.
	CAFile string
	// NoFollow keeps a client with TLS to its Addresses, unless FollowLeader is set.
	NoFollow bool
	// loaded is the token from a variable or a file. It is a pointer because fmt prints only the address of a *string,
	// whatever the verb and wherever the Config is stored.
	loaded *string
}

// loadedToken is the placeholder in AuthToken while the real token is in loaded. So a program can still test, replace
// or clear AuthToken.
const loadedToken = "[loaded from a variable or a file]"

// load stores a token from a variable or a file, where fmt cannot print it. It ignores an empty token.
func (c *Config) load(token []byte) {
	if text := string(token); text != "" {
		c.AuthToken, c.loaded = Secret(loadedToken), &text
	}
}

// token returns the auth token to use: the loaded one, unless the program has replaced the placeholder.
func (c *Config) token() []byte {
	if string(c.AuthToken) == loadedToken {
		return []byte(*c.loaded)
	}
	return c.AuthToken
}

// A Secret is hidden when it is printed, logged or encoded. Any []byte can be assigned to it.
//
// fmt calls no methods below an unexported field, so there it prints the bytes that a program has assigned to AuthToken.
// It never prints a token from ConfigFromEnv or TokenFile.
type Secret []byte

// String returns a placeholder, which tells only whether there is a secret.
func (s Secret) String() string {
	if len(s) == 0 {
		return ""
	}
	return "[hidden]"
}

// Format prints the placeholder for every verb, also for %#v and %d.
func (s Secret) Format(out fmt.State, _ rune) { fmt.Fprint(out, s.String()) }

// MarshalText returns the placeholder. That is not base64, so decoding such JSON fails and yields no wrong token.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// A Logger takes a message and alternating keys and values. *slog.Logger is one.
type Logger interface {
	Debug(msg string, args ...any)
	Warn(msg string, args ...any)
}

type noLogger struct{}

func (noLogger) Debug(string, ...any) {}
func (noLogger) Warn(string, ...any)  {}

// standardLogger writes warnings to package log, and drops debug messages.
type standardLogger struct{ noLogger }

func (standardLogger) Warn(msg string, args ...any) {
	log.Printf("%s"+strings.Repeat(" %v=%v", len(args)/2), append([]any{msg}, args...)...)
}

// ConfigFromEnv reads the variables that the command line reads: TICKETING_ADDRS, TICKETING_AUTH_TOKEN or
// TICKETING_AUTH_TOKEN_FILE, TICKETING_CA and TICKETING_FOLLOW. An empty variable counts as not set. The default
// addresses are those of `ticketing dev`. Values and files follow the rules of docs/reference/INPUT.md.
func ConfigFromEnv() (Config, error) {
	config := Config{Addresses: strings.Split(devAddresses, ",")}
	config.load(parseToken(os.Getenv("TICKETING_AUTH_TOKEN")))
	for _, variable := range []struct {
		name string
		read func(value string) error
	}{
		{"TICKETING_ADDRS", config.readAddresses},
		{"TICKETING_AUTH_TOKEN_FILE", config.useTokenFile},
		{"TICKETING_CA", config.useCAFile},
		{"TICKETING_FOLLOW", config.readFollow},
	} {
		if value := os.Getenv(variable.name); value != "" {
			if err := variable.read(value); err != nil {
				return Config{}, &causedError{ErrInvalidInput, fmt.Errorf("%s is %q: %w", variable.name, value, err)}
			}
		}
	}
	return config, nil
}

func (c *Config) readAddresses(list string) error {
	if c.Addresses = splitList(list); len(c.Addresses) == 0 {
		return errors.New("it has no address")
	}
	for _, address := range c.Addresses {
		if !isAddress(address) {
			return errors.New("an address is host:port")
		}
	}
	return nil
}

// useTokenFile sets TokenFile from its variable, and reads the file.
func (c *Config) useTokenFile(path string) error {
	if len(c.AuthToken) > 0 {
		return errors.New("TICKETING_AUTH_TOKEN is set too: give one of them")
	}
	c.TokenFile = path
	return c.readTokenFile()
}

// readTokenFile loads the token from TokenFile, if that is set. After an error the old token stays.
func (c *Config) readTokenFile() error {
	if c.TokenFile == "" {
		return nil
	}
	file, err := os.ReadFile(c.TokenFile)
	if err != nil {
		return err
	}
	token, err := parseTokenFile(file)
	if err == nil {
		c.load(token)
	}
	return err
}

// useCAFile sets CAFile from its variable, and reads the file.
func (c *Config) useCAFile(path string) error {
	c.CAFile = path
	return c.readCAFile()
}

// readCAFile turns TLS on with the authorities in CAFile, if that is set. After an error the old authorities stay.
func (c *Config) readCAFile() error {
	if c.CAFile == "" {
		return nil
	}
	pem, err := os.ReadFile(c.CAFile)
	if err != nil {
		return err
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(normalisePEM(pem)) {
		return errors.New("the file has no PEM certificate")
	}
	// Change a copy, because the program and the other connectors may share the old tls.Config.
	if c.TLS = c.TLS.Clone(); c.TLS == nil {
		c.TLS = &tls.Config{}
	}
	c.TLS.RootCAs = authorities
	return nil
}

func (c *Config) readFollow(value string) error {
	switch strings.ToLower(cleanValue(value)) {
	case "true", "1", "yes", "on":
		c.FollowLeader = true
	case "false", "0", "no", "off":
		c.NoFollow = true
	default:
		return errors.New("it must be true or false")
	}
	return nil
}

// checked checks the settings, reads their files and fills in the defaults. It returns a copy that the caller can no
// longer change, without duplicate addresses.
func (c Config) checked() (Config, error) {
	given, seen := c.Addresses, map[string]bool{}
	c.Addresses = nil
	for _, address := range given {
		if !isAddress(address) {
			return c, fmt.Errorf("%w: not an address of the form host:port: %q", ErrInvalidInput, address)
		}
		if !seen[address] {
			seen[address] = true
			c.Addresses = append(c.Addresses, address)
		}
	}
	if len(c.Addresses) < 1 || len(c.Addresses) > AddressesMax {
		return c, fmt.Errorf("%w: 1 to %d addresses are needed", ErrInvalidInput, AddressesMax)
	}
	if string(c.AuthToken) == loadedToken && c.loaded == nil {
		return c, invalid("the AuthToken from ConfigFromEnv is a placeholder: copy the whole Config, and change its other fields")
	}
	c.AuthToken = append([]byte(nil), c.AuthToken...)
	c.TLS = c.TLS.Clone()
	// Read each file only if its value is still missing, because a program may have replaced the token or the
	// authorities that ConfigFromEnv read. If that value is refused later, the file is read after all.
	var err error
	if len(c.AuthToken) == 0 {
		err = c.readTokenFile()
	}
	if err == nil && (c.TLS == nil || c.TLS.RootCAs == nil) {
		err = c.readCAFile()
	}
	if err != nil {
		return c, &causedError{ErrInvalidInput, err}
	}
	// The client follows the leader if FollowLeader is set. Without NoFollow, it also does so where TLS verifies the
	// leader. Following is no default elsewhere, because an attacker could choose where the client connects.
	c.FollowLeader = c.FollowLeader || !c.NoFollow && c.TLS != nil && !c.TLS.InsecureSkipVerify
	if c.Logger == nil {
		c.Logger = noLogger{}
	}
	return c, nil
}

// isAddress reports whether address is host:port with a numeric port, and short enough to fit into a frame.
func isAddress(address string) bool {
	_, port, err := net.SplitHostPort(address)
	number, notPort := strconv.ParseUint(port, 10, 16)
	return err == nil && notPort == nil && number != 0 && len(address) < frameBytesMax
}
