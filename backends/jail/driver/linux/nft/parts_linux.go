package nft

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// A Part is one match or action of a rule, such as "ip saddr 10.0.0.2" or "drop". Parts are encoded as nft(8) encodes
// them, so that the output of nft list ruleset can be loaded again.
type Part = []expr.Any

// A Field is a value in a packet that rules can match, such as the source address.
type Field int

// Source and Destination are IPv4 addresses, and Port is that of the destination.
const (
	Source Field = iota
	Destination
	Port
	SourcePort
)

// register returns the one for a field of a concatenation.
func register(index int) uint32 {
	if index == 0 {
		return unix.NFT_REG_1
	}

	return uint32(unix.NFT_REG32_00 + index)
}

func load(fields ...Field) (part Part) {
	places := [...]expr.Payload{
		Source:      {Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4},
		Destination: {Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 4},
		Port:        {Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		SourcePort:  {Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 2},
	}

	for i, field := range fields {
		payload := places[field]
		payload.DestRegister = register(i)
		part = append(part, &payload)
	}

	return part
}

func equals(data []byte) *expr.Cmp { return &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: data} }

func mask(bits []byte) expr.Any {
	return &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: bits, Xor: make([]byte, 4)}
}

func number(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

// Is matches one address.
func (f Field) Is(address netip.Addr) Part { return append(load(f), equals(address.AsSlice())) }

// In matches the addresses of a subnet.
func (f Field) In(subnet netip.Prefix) Part {
	if subnet.IsSingleIP() {
		return f.Is(subnet.Addr())
	}

	return append(load(f), mask(net.CIDRMask(subnet.Bits(), 32)), equals(subnet.Masked().Addr().AsSlice()))
}

// IsFirstOf matches the first host address of every subnet with a prefix length.
func (f Field) IsFirstOf(bits int) Part {
	return append(load(f), mask(binary.BigEndian.AppendUint32(nil, 1<<(32-bits)-1)), equals([]byte{0, 0, 0, 1}))
}

// InSet matches the elements of a set.
func (f Field) InSet(name string) Part {
	return append(load(f), &expr.Lookup{SourceRegister: 1, SetName: name})
}

// NotInSet is the opposite of InSet.
func (f Field) NotInSet(name string) Part {
	return append(load(f), &expr.Lookup{SourceRegister: 1, SetName: name, Invert: true})
}

// PairInSet matches the elements of a set of two fields.
func PairInSet(name string, first, second Field) Part {
	return append(load(first, second), &expr.Lookup{SourceRegister: 1, SetName: name})
}

// JumpBy jumps to the chain that a map has for the field, if any.
func (f Field) JumpBy(name string) Part {
	return append(load(f), &expr.Lookup{SourceRegister: 1, SetName: name, IsDestRegSet: true})
}

// Exceeds matches the packets beyond a rate per second. A dynamic set counts them for each value of the field.
func (f Field) Exceeds(set string, rate uint64, burst uint32) Part {
	limit := &expr.Limit{Type: expr.LimitTypePkts, Rate: rate, Over: true, Unit: expr.LimitTimeSecond, Burst: burst}

	return append(load(f), &expr.Dynset{SrcRegKey: 1, SetName: set, Operation: unix.NFT_DYNSET_OP_UPDATE, Exprs: Part{limit}})
}

// From matches the name of the incoming interface, which may end in *.
func From(name string) Part { return matchInterface(expr.MetaKeyIIFNAME, name) }

// To is From for the outgoing interface.
func To(name string) Part { return matchInterface(expr.MetaKeyOIFNAME, name) }

func matchInterface(key expr.MetaKey, pattern string) Part {
	name, isPrefix := strings.CutSuffix(pattern, "*")
	if !isPrefix {
		name += strings.Repeat("\x00", unix.IFNAMSIZ-len(name))
	}

	return Part{&expr.Meta{Key: key, Register: 1}, equals([]byte(name))}
}

// Protocol matches the packets of "tcp", "udp" or "icmp".
func Protocol(name string) Part {
	protocol := map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "icmp": unix.IPPROTO_ICMP}[name]

	return Part{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, equals([]byte{protocol})}
}

// ToPort matches a destination port of "tcp" or "udp".
func ToPort(protocol string, port uint16) Part {
	return slices.Concat(Protocol(protocol), load(Port), Part{equals(PortBytes(port))})
}

// HasBytes matches the packets of a protocol that have some bytes at an offset from the start of its header.
func HasBytes(protocol string, offset uint32, data []byte) Part {
	field := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: uint32(len(data))}

	return append(Protocol(protocol), field, equals(data))
}

// HasMark matches the packets with a mark.
func HasMark(value uint32) Part {
	return Part{&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, equals(number(value))}
}

// ICMPRedirect matches a router's advice to bypass it.
func ICMPRedirect() Part {
	const redirect = 5

	kind := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Len: 1}

	return append(Protocol("icmp"), kind, equals([]byte{redirect}))
}

// ToHost matches the packets for an address of this host.
func ToHost() Part {
	return Part{&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true}, equals(number(unix.RTN_LOCAL))}
}

// NoReversePath matches a packet whose source is not routed through the interface that it came from.
func NoReversePath() Part {
	return Part{&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true}, equals(number(0))}
}

// OneOf matches every nth packet.
func OneOf(n int) Part {
	return Part{&expr.Numgen{Register: 1, Type: unix.NFT_NG_INCREMENTAL, Modulus: uint32(n)}, equals(number(0))}
}

func matchConntrack(key expr.CtKey, bits uint32) Part {
	return Part{&expr.Ct{Register: 1, Key: key}, mask(number(bits)), &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: number(0)}}
}

// New matches the packets of a flow that has had no reply.
func New() Part { return matchConntrack(expr.CtKeySTATE, expr.CtStateBitNEW) }

// Established matches the packets of a flow that has had a reply, and the errors about it.
func Established() Part {
	return matchConntrack(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
}

// Reply matches what the server of a flow sends. That excludes ICMP errors, which anybody can make up.
func Reply() Part {
	direction := &expr.Ct{Register: 1, Key: expr.CtKeyDIRECTION}

	return append(matchConntrack(expr.CtKeySTATE, expr.CtStateBitESTABLISHED), direction, equals([]byte{1}))
}

// Invalid matches the packets that fit no flow.
func Invalid() Part { return matchConntrack(expr.CtKeySTATE, expr.CtStateBitINVALID) }

// Redirected matches the flows whose destination is translated.
func Redirected() Part {
	const dstNAT = 1 << 5 // IPS_DST_NAT

	return matchConntrack(expr.CtKeySTATUS, dstNAT)
}

// Accept passes a packet on to the next base chain.
func Accept() Part { return Part{&expr.Verdict{Kind: expr.VerdictAccept}} }

// Drop discards a packet.
func Drop() Part { return Part{&expr.Verdict{Kind: expr.VerdictDrop}} }

// Return continues after the last Jump.
func Return() Part { return Part{&expr.Verdict{Kind: expr.VerdictReturn}} }

// Jump continues in another chain.
func Jump(chain string) Part { return Part{&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}} }

// Reset refuses a packet if it is one of TCP.
func Reset() Part { return append(Protocol("tcp"), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST}) }

// Mark sets the mark of a packet.
func Mark(value uint32) Part {
	return Part{
		&expr.Immediate{Register: 1, Data: number(value)},
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1},
	}
}

// Record adds fields to a dynamic set. If that is full, the rest of the rule is skipped.
func Record(set string, fields ...Field) Part {
	return append(load(fields...), &expr.Dynset{SrcRegKey: 1, SetName: set, Operation: unix.NFT_DYNSET_OP_UPDATE})
}

// Masquerade gives a flow the source address of the outgoing interface.
func Masquerade() Part { return Part{&expr.Masq{}} }

// MasqueradeTo is Masquerade with a source port in a range. Its rule must match a Protocol, and its chain is
// empty for a moment whenever Load writes that.
func MasqueradeTo(first, last uint16) Part {
	return Part{
		&expr.Immediate{Register: 1, Data: PortBytes(first)},
		&expr.Immediate{Register: 2, Data: PortBytes(last)},
		&expr.Masq{ToPorts: true, RegProtoMin: 1, RegProtoMax: 2},
	}
}

// Redirect translates the destination of a flow. Its rule must match a Protocol.
func Redirect(to netip.AddrPort) Part {
	return Part{
		&expr.Immediate{Register: 1, Data: to.Addr().AsSlice()},
		&expr.Immediate{Register: 2, Data: PortBytes(to.Port())},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
	}
}

// RedirectBy is Redirect to the address and port that a map has for some fields, if any.
func RedirectBy(name string, key ...Field) Part {
	return append(load(key...),
		&expr.Lookup{SourceRegister: 1, SetName: name, DestRegister: 1, IsDestRegSet: true},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: register(1)},
	)
}

// PortBytes encodes an inet_service.
func PortBytes(port uint16) []byte { return binary.BigEndian.AppendUint16(nil, port) }

// AddrPortBytes encodes an ipv4_addr . inet_service.
func AddrPortBytes(address netip.AddrPort) []byte {
	return slices.Concat(address.Addr().AsSlice(), PortBytes(address.Port()), []byte{0, 0})
}
