# Sidekiq's producer and worker for `failover`.

require "sidekiq"

PRODUCERS = 4
JOBS_PER_SECOND = 150

sentinels = JSON.parse(ENV.fetch("APP_SENTINELS")).map { |host, port| { host: host, port: port } }
settings = { url: ENV.fetch("APP_URL"), network_timeout: 1 }
settings.merge!(url: "redis://mymaster", sentinels: sentinels) unless sentinels.empty?
Sidekiq.configure_server { |config| config.redis = settings }
Sidekiq.configure_client { |config| config.redis = settings }

class Job
  include Sidekiq::Job

  def perform(id)
    File.write("sidekiq.done", "#{id}\n", mode: "a")
  end
end

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

def produce(writer)
  (writer..).step(PRODUCERS) do |id|
    sent = now
    Job.perform_async(id)
    File.write("sidekiq.acknowledged", "#{id} #{writer} #{sent} #{now}\n", mode: "a")
    sleep [sent + PRODUCERS.fdiv(JOBS_PER_SECOND) - now, 0].max
  rescue Redis::BaseError => error
    warn "#{now} #{error.inspect}"
    sleep 0.1
  end
end

# Several threads push, so that some are connected to a living node while another node dies.
def sidekiq_writer
  Thread.abort_on_exception = true
  PRODUCERS.times.map { |writer| Thread.new { produce(writer) } }.each(&:join)
end

def sidekiq_worker
  exec "sidekiq", "--require", __FILE__, "--concurrency", "15"
end
