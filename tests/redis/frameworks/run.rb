# Does the main job of a Ruby framework with the service `redis`: run.rb METHOD
ENV['REDIS_URL'] = 'redis://redis:6379/4'

def rails
  require 'active_support'
  require 'active_support/cache'
  require 'active_support/notifications'
  cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, namespace: rand.to_s, error_handler: ->(exception:, **) { raise exception })
  cache.write_multi({ a: 1, b: [2] })
  found = [cache.fetch(:a) { 5 }, cache.read_multi(:b), cache.increment(:n, 2, expires_in: 60)]
  cache.clear
  raise found.inspect unless found == [1, { b: [2] }, 2] && !cache.exist?(:a)
end

def sidekiq
  require 'sidekiq'
  Sidekiq::Client.push('class' => 'Job', 'args' => [])
end

send(ARGV[0])
