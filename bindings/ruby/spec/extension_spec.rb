# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "A lock" do
  let(:client) { connect(URLS.first, default_ttl: 2) }

  # The nodes of a busy machine may answer late, so the work lasts well beyond the TTL.
  def outlasts_ttl?(lease) = !lease.wait_lost(3)

  def at_once(forms) = forms.transform_values { |form| Thread.new(&form) }.transform_values(&:value)

  it "is extended under every block, whatever its TTL" do
    forms = %i[synchronize lock lock! try_lock].product([{}, { ttl: 2 }, { ttl: 2, auto_extend: nil }]).to_h do |method, request|
      name = fresh
      [[method, request], -> { client.public_send(method, name, **request) { |lease| outlasts_ttl?(lease) } }]
    end
    reentrant = client.reentrant(fresh, ttl: 2)
    forms[:reentrant] = -> { reentrant.synchronize { |lease| outlasts_ttl?(lease) } }
    expect(at_once(forms)).to eq(forms.transform_values { true })
  end

  it "is extended without a block, unless it has a TTL or the extension is off" do
    expected = { {} => true, { fence: true } => true, { ttl: 2, max_hold: 60 } => true, { ttl: 2, auto_extend: true } => true,
                 { ttl: 2 } => false, { ttl: 2, max_hold: 0 } => false, { auto_extend: false } => false }
    leases = expected.to_h { |request, _| [request, client.lock!(fresh, **request)] }
    expect(at_once(leases.transform_values { |lease| -> { outlasts_ttl?(lease) } })).to eq expected
  ensure
    client.close(release: true, timeout: nil)
  end

  it "expires under a block if the extension is off" do
    expect { client.synchronize(fresh, auto_extend: false, &:wait_lost) }.to raise_error(Redlock::FFI::LostError)
  end

  it "refuses an unknown keyword even if it is nil" do
    expect { client.try_lock(fresh, wait: nil) }.to raise_error(ArgumentError, "unknown keyword: wait")
  end

  context "with a minimum hold time" do
    it "is refused if its wait is unlimited only by default" do
      expect { client.synchronize(fresh, min_hold: 1) { raise "entered" } }.to raise_error(ArgumentError, /wait: 0.*wait: nil/)
    end

    it "accepts every wait that the caller has chosen, and every default that has a limit" do
      [{ wait: nil }, { wait: Float::INFINITY }, { wait: 0 }, { retries: 2 }, { min_hold: 0 }].each do |request|
        expect(client.synchronize(fresh, min_hold: 1, **request) { :done }).to eq :done
      end
      expect(connect(URLS.first, retry_count: 2).synchronize(fresh, min_hold: 1) { :done }).to eq :done
      expect(%i[lock lock! try_lock].map { |method| client.public_send(method, fresh, min_hold: 1) { :done } }).to all(eq(:done))
    end
  end
end
