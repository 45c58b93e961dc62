package proxy

import (
	"bytes"
	"context"
	"net"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/dns/dnsmessage"
)

// DNS records with compressed names can grow up to 500-fold when they are decoded. The proxy therefore avoids decoding
// records that come from a jail, or from a server that the jail has chosen. See RFC 1035, section 4.1, for the offsets
// that this file uses.

// A queryReader reads DNS queries, and discards everything in them but the question and the EDNS
// options. This keeps a malicious query from exhausting memory with compressed records.
type queryReader struct{ dns.PacketConnReader }

func newQueryReader(r dns.Reader) dns.Reader { return queryReader{r.(dns.PacketConnReader)} }

func (r queryReader) ReadTCP(conn net.Conn, timeout time.Duration) ([]byte, error) {
	query, err := r.PacketConnReader.ReadTCP(conn, timeout)
	return withoutRecords(query), err
}

func (r queryReader) ReadUDP(conn *net.UDPConn, timeout time.Duration) ([]byte, *dns.SessionUDP, error) {
	query, session, err := r.PacketConnReader.ReadUDP(conn, timeout)
	return withoutRecords(query), session, err
}

func (r queryReader) ReadPacketConn(conn net.PacketConn, timeout time.Duration) ([]byte, net.Addr, error) {
	query, address, err := r.PacketConnReader.ReadPacketConn(conn, timeout)
	return withoutRecords(query), address, err
}

// withoutRecords sets the record counts in a query's header to zero, in place, so that only the question is decoded. If
// a small OPT record directly follows the question, that record is kept.
func withoutRecords(query []byte) []byte {
	const (
		recordCounts = 6
		headerSize   = 12
		typeAndClass = 4

		startOfOPT = "\x00\x00\x29"
	)

	_, end, err := dns.UnpackDomainName(query, headerSize)
	if err != nil {
		return query // the server will fail to decode the same name, and reject the query
	}

	rest := query[min(end+typeAndClass, len(query)):]
	clear(query[recordCounts:headerSize])

	if bytes.HasPrefix(rest, []byte(startOfOPT)) && len(rest) <= dns.MinMsgSize {
		query[headerSize-1] = 1
	}

	return query
}

// exchangeUndecoded sends a query, and returns the first response with a matching ID, in wire format.
func exchangeUndecoded(ctx context.Context, conn *dns.Conn, query *dns.Msg) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	conn.UDPSize = maxPacket
	if options := query.IsEdns0(); options != nil {
		options.SetUDPSize(min(options.UDPSize(), maxPacket))
	}

	if err := conn.WriteMsg(query); err != nil {
		return nil, err
	}

	for {
		var header dns.Header

		if response, err := conn.ReadMsgHeader(&header); err != nil || header.Id == query.Id {
			return response, err
		}
	}
}

// withAddressesOf answers a DNS query with the IPv4 addresses from other, a response for a
// different name. It is used to answer a query for a short name, such as "db", with the addresses
// of the fully qualified name. It returns nil if other is empty or malformed.
func withAddressesOf(query *dns.Msg, other []byte) []byte {
	var parser dnsmessage.Parser

	header, err := parser.Start(other)
	if err != nil || parser.SkipAllQuestions() != nil {
		return nil
	}

	response := new(dns.Msg).SetRcode(query, int(header.RCode))
	response.RecursionAvailable = true
	response.Truncated = header.Truncated
	response.Compress = true

	for record, err := parser.AnswerHeader(); err == nil; record, err = parser.AnswerHeader() {
		if address, err := parser.AResource(); err == nil {
			renamed := dns.RR_Header{Name: query.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: record.TTL}
			response.Answer = append(response.Answer, &dns.A{Hdr: renamed, A: address.A[:]})
		} else if parser.SkipAnswer() != nil {
			return nil
		}
	}

	return pack(response)
}

func pack(response *dns.Msg) []byte {
	data, _ := response.Pack() // the names are valid, because they come from a decoded query
	return data
}
