# frozen_string_literal: true

require_relative "spec_helper"

RSpec.describe "A plain rspec" do
  it "fails with one line that names the right command" do
    plain = ENV.keys.grep(/\AREDLOCK_/).to_h { |name| [name, nil] }
    lines = IO.popen(plain, %w[rspec --dry-run], chdir: File.dirname(__dir__), err: %i[child out], &:readlines)
    expect(lines).to match [include("bindings/ruby/tests/run")]
    expect(Process.last_status).not_to be_success
  end
end
