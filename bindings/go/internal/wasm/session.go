package wasm

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
)

// Alerts of RFC 8446 §6.
const (
	handshakeFailure    tls.AlertError = 40
	certificateRequired tls.AlertError = 116
)

// permanentAlerts are about the client's certificate (42 to 49) and the version of the protocol (70).
var permanentAlerts = []tls.AlertError{42, 43, 44, 45, 46, 48, 49, 70}

// tlsSession is a TLS connection whose errors say whether another attempt can succeed.
type tlsSession struct{ *tls.Conn }

func (s tlsSession) Read(to []byte) (int, error) {
	n, err := s.Conn.Read(to)
	switch err {
	case nil, errAgain:
		return n, err
	case io.EOF, io.ErrUnexpectedEOF: // Replies show themselves whether they are complete.
		return n, io.EOF
	}
	// With TLS 1.3, a server refuses a client's certificate after the handshake.
	return n, classifyTLSError(err)
}

func classifyHandshakeError(err error) error {
	header, isBadRecord := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case err == nil:
		return nil
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		return errors.New("TLS: the server closed the connection during the handshake")
	case isBadRecord && header.Conn != nil: // The very first bytes.
		if strings.IndexByte("-+:$*%>_", header.RecordHeader[0]) >= 0 {
			return tlsRefusal("the port does not speak TLS: use redis:// instead of rediss://")
		}
		return tlsRefusal("the port does not speak TLS, and is not a Redis server")
	}

	// crypto/tls has no types for these.
	for _, sign := range []string{"unsupported", "unconfigured cipher", "failed to parse certificate"} {
		if strings.HasPrefix(err.Error(), "tls: ") && strings.Contains(err.Error(), sign) {
			return tlsRefusal("the server's TLS configuration is not compatible: %s", withoutPackageNames(err))
		}
	}
	return classifyTLSError(err)
}

// classifyTLSError makes problems of trust and compatibility permanent.
func classifyTLSError(err error) error {
	if _, isOfSystem := errors.AsType[syscall.Errno](err); isOfSystem || isPermanent(err) {
		return err
	}
	remote, isOfConnection := errors.AsType[*net.OpError](err)
	if !isOfConnection || remote.Op != "remote error" {
		return errors.New("TLS: " + withoutPackageNames(err))
	}

	// The type of received alerts is private.
	is := func(alert tls.AlertError) bool { return remote.Err.Error() == alert.Error() }
	switch {
	case is(handshakeFailure):
		return tlsRefusal("the server refuses the connection: handshake failure. It requires a client certificate (tls_cert_file), or " +
			"allows only ciphers that are not supported: allow TLS 1.3, or ECDHE with AES-GCM or CHACHA20")
	case is(certificateRequired):
		return tlsRefusal("the server requires a client certificate: set tls_cert_file and tls_key_file")
	case slices.ContainsFunc(permanentAlerts, is):
		return tlsRefusal("the server refuses the connection: %s", withoutPackageNames(remote.Err))
	}
	return errors.New("TLS: the server refuses the connection: " + withoutPackageNames(remote.Err))
}

// withoutPackageNames returns a message without the names of Go's packages.
func withoutPackageNames(err error) string {
	return strings.NewReplacer("tls: ", "", "x509: ", "").Replace(err.Error())
}
